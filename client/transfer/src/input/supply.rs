//! How much input there is, which a pipe tells only by being read ahead.

use std::{
    cell::RefCell,
    io::{self, Read},
    rc::Rc,
    time::Duration,
};

use super::streamed::StreamedInput;

const MIB: usize = 1 << 20;
/// Before decompression.
const LARGE_MIB: usize = 32;
/// The time for each step of reading ahead, until a stream counts as large and afterwards.
const FIRST_PATIENCE: Duration = Duration::from_secs(1);
const LATER_PATIENCE: Duration = Duration::from_secs(5);

pub enum Supply {
    /// A regular file of this length.
    File(u64),
    Stream(SharedStream),
}

impl Supply {
    /// Whether it is worth sorting. A slow stream is not, because its records would wait.
    pub fn is_large(&self) -> bool {
        match self {
            Self::File(length) => *length >= (LARGE_MIB * MIB) as u64,
            Self::Stream(SharedStream(stream)) => {
                let mut stream = stream.borrow_mut();
                (1..=LARGE_MIB).all(|count| stream.read_ahead(count * MIB, FIRST_PATIENCE))
                    && stream.ahead() >= LARGE_MIB * MIB
            }
        }
    }

    /// Whether a record of ordinary size can be read without waiting.
    pub fn is_flowing(&self) -> bool {
        let Self::Stream(SharedStream(stream)) = self else { return true };
        let mut stream = stream.borrow_mut();
        stream.ahead() >= MIB || stream.read_ahead(MIB + MIB / 4, LATER_PATIENCE)
    }
}

/// A stream that stays accessible beneath its decoders.
#[derive(Clone)]
pub struct SharedStream(Rc<RefCell<StreamedInput>>);

impl SharedStream {
    pub fn new(stream: StreamedInput) -> Self {
        Self(Rc::new(RefCell::new(stream)))
    }
}

impl Read for SharedStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.borrow_mut().read(buffer)
    }
}
