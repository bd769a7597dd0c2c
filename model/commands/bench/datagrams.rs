//! The options that say how datagrams travel in a benchmark.

use synod_paxos::limits::MAX_DATAGRAM;

use crate::model::lab::bench::Datagrams;
use crate::wire::fragments::LEAST_PATH;

#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct DatagramArgs {
    /// Measure a cluster without keys, whose datagrams have no tags.
    #[arg(long)]
    no_keys: bool,
    /// The maximum size of a datagram, in bytes. The default is that between machines.
    #[arg(long, default_value_t = Datagrams::USUAL.datagram as u16,
        value_parser = clap::value_parser!(u16).range(LEAST_PATH as i64..=MAX_DATAGRAM as i64))]
    datagram: u16,
}

impl From<DatagramArgs> for Datagrams {
    fn from(DatagramArgs { no_keys, datagram }: DatagramArgs) -> Self {
        Datagrams { keys: !no_keys, datagram: datagram.into() }
    }
}
