//! What holds between two calls of a driver. The simulator checks it after each turn of a client.

use synod_paxos::{Asking, Handle, Invariants, holds};

use super::{Driven, Driver, SessionKey, Timers, Wait};

impl Driver {
    pub fn invariants(&self) -> Invariants {
        let Asking { sends, settled, named, retry, .. } = &self.asking;
        let is_done = sends.is_empty() && settled.is_empty() && named.is_empty() && retry.is_none();
        holds(is_done, "what a session has asked for is left undone")?;

        holds(self.numbers.len() == self.sessions.len(), "the number of a former client is kept")?;
        let armed = self.sessions.iter().filter(|driven| driven.alarm.is_some()).count();
        holds(self.alarms.len() == armed, "an alarm belongs to no session")?;
        let leaders = self.net.leaders();
        for (index, driven) in self.sessions.iter().enumerate() {
            let key = SessionKey(index);
            let is_found = self.numbers.get(&driven.session.number()) == Some(&key);
            holds(is_found, "answers cannot find their session")?;
            let is_armed = driven.alarm.is_none_or(|at| self.alarms.contains(&(at, key)));
            holds(is_armed, "the alarm of a session is not set")?;
            holds(driven.session.leaders() == leaders, "a session does not know all leaders")?;
            driven.invariants()?;
        }
        for (id, key) in &self.resumed {
            let is_awaited = self.session(*key).is_some_and(|session| session.awaits(*id));
            holds(is_awaited, "a resumed request is kept after its outcome")?;
        }
        for (key, id) in self.flow.unanswered() {
            let is_awaited = self.session(key).is_some_and(|session| session.awaits(id));
            holds(is_awaited, "a request fills the window after its outcome")?;
        }
        for is_read in [false, true] {
            let waits = self.sessions.iter().flat_map(|driven| driven.timers.waits.values());
            let own = waits.filter(|wait| wait.is_read == is_read);
            let admitted: usize = own.map(|wait| wait.bytes).sum();
            let backlog = self.backlogs.get(is_read);
            holds(admitted == backlog.admitted, "the bytes that sessions have are miscounted")?;
            backlog.invariants()?;
        }
        self.flow.invariants()?;
        self.retry_timeout.invariants()
    }
}

impl Driven {
    fn invariants(&self) -> Invariants {
        let Driven { session, timers, alarm, .. } = self;
        session.invariants()?;
        timers.invariants()?;

        let has_deadline = |handle: Handle| timers.waits.get(&handle).is_some();
        holds(session.unsettled().all(has_deadline), "a request has no deadline")?;
        let unsettled = session.unsettled().count();
        holds(timers.waits.len() == unsettled, "a deadline has outlasted its request")?;
        let retries = timers.retry.is_some();
        holds(retries != session.is_idle(), "a request is never retried, or an idle session is")?;
        let is_at_rest = session.is_idle() && session.client().is_some();
        holds(
            timers.close.is_some() == is_at_rest,
            "an idle lease is kept, or a busy one is closed",
        )?;

        let deadline = timers.waits.values().map(|wait| wait.deadline).min();
        let mut ends = [timers.retry, timers.close, deadline].into_iter().flatten();
        holds(ends.all(|end| alarm.is_some_and(|at| at <= end)), "an alarm comes after its timer")
    }
}

impl Timers {
    fn invariants(&self) -> Invariants {
        let is_listed = |(handle, wait): (&Handle, &Wait)| {
            self.deadlines.get(&(wait.deadline, *handle)).is_some()
        };
        let are_equal =
            self.deadlines.len() == self.waits.len() && self.waits.iter().all(is_listed);
        holds(are_equal, "the sorted deadlines are not those of the requests")
    }
}
