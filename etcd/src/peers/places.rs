//! Which [key](super::keys) belongs to each other member.
//!
//! A place without a key is **open**: at the founding, after `member add`, and at the first start after an upgrade from
//! 0.1.4. It gets the key that the store records for its member, or else that of whoever answers at its peer URL. A caller
//! cannot take it, and it never gets another key.

use std::time::Duration;

use crate::api::{default, messages};

/// A removed member is admitted for so long. It still votes on the end of its epoch, and then hears that it may stop.
const FAREWELL: Duration = Duration::from_secs(600);

messages! {
    Place {
        /// synod's name for the member. It is empty until the store has told who is at this URL.
        name: String = 1, string;
        url: String = 2, string;
        /// The fingerprint of the member's key.
        key: String = 3, string;
        /// When the member was seen to be removed, in seconds since 1970; otherwise 0.
        removed_at: u64 = 4, uint64;
    }
}

impl Place {
    fn is_open(&self) -> bool {
        self.key.is_empty()
    }

    fn is_of(&self, member: &Place) -> bool {
        if self.name.is_empty() { self.url == member.url } else { self.name == member.name }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Places(pub Vec<Place>);

impl Places {
    pub fn open_at(urls: &[String]) -> Self {
        Places(urls.iter().map(|url| Place { url: url.clone(), ..default() }).collect())
    }

    pub fn keys(&self) -> Vec<String> {
        self.0.iter().filter(|place| !place.is_open()).map(|place| place.key.clone()).collect()
    }

    pub fn open_urls(&self) -> Vec<String> {
        self.0.iter().filter(|place| place.is_open()).map(|place| place.url.clone()).collect()
    }

    /// Closes the open place at the URL at which this member has answered.
    pub fn on_answer(&mut self, answer: &Place) {
        for place in &mut self.0 {
            if place.is_open() && place.url == answer.url && place.is_of(answer) {
                place.key.clone_from(&answer.key);
            }
        }
    }

    /// Takes the keys that an outdated store records for these members. It may list members that are long gone, so it
    /// opens no place and removes none.
    pub fn add_recorded(&mut self, members: &[Place]) {
        for member in members.iter().filter(|member| !member.is_open()) {
            match self.0.iter_mut().find(|place| place.is_of(member)) {
                Some(place) if place.is_open() => place.clone_from(member),
                Some(_) => {}
                None => self.0.push(member.clone()),
            }
        }
    }

    /// Follows the current members. `now` is the time since 1970.
    pub fn follow(&mut self, members: &[Place], now: Duration) {
        let mut earlier = std::mem::take(&mut self.0);
        for member in members {
            let known =
                earlier.extract_if(.., |place| place.is_of(member)).find(|place| !place.is_open());
            let key = known.map_or_else(|| member.key.clone(), |place| place.key);
            self.0.push(Place { key, ..member.clone() });
        }
        for mut removed in earlier {
            if removed.removed_at == 0 {
                removed.removed_at = now.as_secs();
            }
            let is_recent = now.abs_diff(Duration::from_secs(removed.removed_at)) < FAREWELL;
            // Another member may get its URL.
            if is_recent && !removed.is_open() {
                self.0.push(Place { url: String::new(), ..removed });
            }
        }
    }
}
