//! Judges the goals of a system at the end of a run, and says why one is out of reach.
//!
//! Goals assume a network that loses nothing for good. So a message that is lost here counts as late.

use synod_base::text::counted;
use synod_checker::engine::liveness::cycle_start;
use synod_checker::story::{Frame, Story};

use super::position::{Position, codes};
use super::search::Reachable;
use super::{ExploreError, Place};
use crate::properties::{Kind, Property};

impl Place {
    /// Marks the goals that a cycle at the end of the run misses for ever, and those that are out of reach.
    pub(super) fn judge_goals(
        &self,
        at: &mut Position,
        story: &mut Story,
    ) -> Result<(), ExploreError> {
        for goal in at.properties() {
            if goal.kind == Kind::Eventually
                && !story.has_ever_reached(goal.name)
                && let Some(stem) = cycle_start(&mut at.universe, &at.run)
            {
                let losses = at.losses.iter().filter(|loss| loss.after <= stem).count();
                story.miss_for_ever(goal.name, stem + losses);
            }
            if goal.kind == Kind::AlwaysReachable && self.way_to(goal)?.is_none() {
                let why = self.why_not(goal)?.unwrap_or_default();
                story.violate(
                    goal.name,
                    format!("from here on, nothing that may happen leads there{why}"),
                );
            }
        }
        Ok(())
    }

    /// Returns the same place without its losses.
    fn without_losses(&self) -> Result<Place, ExploreError> {
        let at = Position::of(self)?;
        Ok(Place { run: codes(&at.universe, &at.run).join("."), ..self.clone() })
    }

    /// Searches for a shortest run that goes on from here to a goal.
    fn way_to(&self, goal: &'static Property) -> Result<Option<String>, ExploreError> {
        let mut at = Position::of(&self.without_losses()?)?;
        Ok(Reachable::from(&mut at)?.search([goal])?.run)
    }

    /// Tells where the fault blocks the way that leads to a goal without it. The fault often acts only after the end of the
    /// run, so the run itself does not show that.
    fn why_not(&self, goal: &'static Property) -> Result<Option<String>, ExploreError> {
        let sound = Place { fault: String::new(), ..self.without_losses()? };
        let here = Position::of(&sound)?;
        if self.fault.is_empty() || here.left > 0 {
            return Ok(None);
        }
        let Some(run) = sound.way_to(goal)? else { return Ok(None) };
        let story = |fault: &str| -> Result<Story, ExploreError> {
            let place = Place { fault: fault.to_owned(), run: run.clone(), ..self.clone() };
            Ok(super::story::of(&mut Position::of(&place)?, false)?)
        };
        let right = story("")?;
        let wrong = story(&self.fault)?;
        let more = right.steps() - here.run.steps.len();
        let mut words = format!(". Without the fault, {} would", counted(more, "more step"));
        let pairs = right.frames.iter().zip(&wrong.frames);
        for (with_rules, with_fault) in pairs {
            let done = effects(&wrong, with_fault);
            let mut missing = effects(&right, with_rules);
            missing.retain(|effect| !done.contains(effect));
            if !missing.is_empty() {
                let event =
                    if with_rules.event.is_empty() { "the start" } else { &with_rules.event };
                words +=
                    &format!(". At '{event}', the fault prevents this: {}", missing.join("; "));
                break;
            }
        }
        Ok(Some(words))
    }
}

/// Describes what a step saves and sends.
fn effects(story: &Story, frame: &Frame) -> Vec<String> {
    let name = |actor: usize| story.actors.get(actor).map_or("", String::as_str);
    let sent = frame
        .sent
        .iter()
        .map(|it| format!("{} sends {}: {}", name(it.from), name(it.to), it.words));
    frame.saved.iter().cloned().chain(sent).collect()
}
