//! Reads and writes single fields in the codec's encoding, without serde.
//!
//! Requests, replies and puts are encoded several times for each command, and serde would take a
//! tenth of all instructions for them. A caller that cannot read its value here must pass the bytes
//! to the codec, which alone decides whether they are malformed.

/// The bytes that precede a number of 2, 4, 8 and 16 bytes. A lower byte is a number by itself.
const U16: u8 = 251;
const U32: u8 = 252;
const U64: u8 = 253;
const U128: u8 = 254;

/// The bytes that are not read yet.
#[derive(Clone, Copy)]
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    #[inline(always)]
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*array)
    }

    /// Reads the index of an enum's variant, if it is this one.
    #[inline(always)]
    pub fn variant(&mut self, index: u8) -> Option<()> {
        (self.array()? == [index]).then_some(())
    }

    #[inline(always)]
    pub fn u64(&mut self) -> Option<u64> {
        match self.array()? {
            [small @ ..U16] => Some(small.into()),
            [U16] => Some(u16::from_le_bytes(self.array()?).into()),
            [U32] => Some(u32::from_le_bytes(self.array()?).into()),
            [U64] => Some(u64::from_le_bytes(self.array()?)),
            _ => None,
        }
    }

    #[inline(always)]
    pub fn u128(&mut self) -> Option<u128> {
        let [U128, rest @ ..] = self.0 else { return self.u64().map(u128::from) };
        self.0 = rest;
        self.array().map(u128::from_le_bytes)
    }

    #[inline(always)]
    pub fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.u64()?.try_into().ok()?;
        self.0.split_off(..length)
    }
}

pub struct Writer<'a>(pub &'a mut Vec<u8>);

impl Writer<'_> {
    #[inline(always)]
    fn marked<const N: usize>(self, mark: u8, bytes: [u8; N]) -> Self {
        self.0.push(mark);
        self.0.extend_from_slice(&bytes);
        self
    }

    /// Writes the index of an enum's variant. `None` is variant 0 of an option, and `Some` is 1.
    #[inline(always)]
    pub fn variant(self, index: u8) -> Self {
        self.u64(index.into())
    }

    #[inline(always)]
    pub fn u64(self, number: u64) -> Self {
        match number {
            0..=250 => self.marked(number as u8, []),
            251..=0xffff => self.marked(U16, (number as u16).to_le_bytes()),
            0x1_0000..=0xffff_ffff => self.marked(U32, (number as u32).to_le_bytes()),
            _ => self.marked(U64, number.to_le_bytes()),
        }
    }

    #[inline(always)]
    pub fn u128(self, number: u128) -> Self {
        match number.try_into() {
            Ok(short) => self.u64(short),
            Err(_) => self.marked(U128, number.to_le_bytes()),
        }
    }

    #[inline(always)]
    pub fn bytes(self, bytes: &[u8]) -> Self {
        let writer = self.u64(bytes.len() as u64);
        writer.0.extend_from_slice(bytes);
        writer
    }
}
