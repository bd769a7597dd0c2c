//! Converts between actor ids and the 64 bits of which they consist.
//!
//! Stateright converts only through `usize`, which would lose half of an id on a machine with 32 bits. Its
//! implementations of `Deserialize` and `Hash` have all of the bits.

use std::hash::{Hash, Hasher};

use serde::Deserialize;
use serde::de::value::{Error, SeqDeserializer};
use stateright::actor::Id;

pub fn id_of(number: u64) -> Id {
    usize::try_from(number).map_or_else(|_| deserialized(number), Id::from)
}

pub fn number_of(id: Id) -> u64 {
    if usize::BITS >= u64::BITS { usize::from(id) as u64 } else { hashed(id) }
}

fn deserialized(number: u64) -> Id {
    Id::deserialize(SeqDeserializer::<_, Error>::new([number].into_iter())).unwrap_or_default()
}

fn hashed(id: Id) -> u64 {
    struct Keeps(u64);
    impl Hasher for Keeps {
        fn write(&mut self, bytes: &[u8]) {
            self.0 = bytes.try_into().map_or(0, u64::from_ne_bytes);
        }

        fn finish(&self) -> u64 {
            self.0
        }
    }
    let mut kept = Keeps(0);
    id.hash(&mut kept);
    kept.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_way_for_32_bits_keeps_all_64() {
        for number in [0, 7, 1 << 32, 1 << 62 | 2 << 16 | 5, u64::MAX] {
            assert_eq!(format!("{:?}", deserialized(number)), format!("Id({number})"));
            assert_eq!(id_of(number), deserialized(number));
            assert_eq!((hashed(id_of(number)), number_of(id_of(number))), (number, number));
        }
    }
}
