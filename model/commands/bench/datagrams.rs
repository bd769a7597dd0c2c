//! The options that say how datagrams travel in a benchmark.

use synod_paxos::limits::MAX_DATAGRAM;

use crate::model::lab::bench::Datagrams;
use crate::net::quic::MIN_PACKET;

#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct DatagramArgs {
    /// The maximum size of a datagram, in bytes. The default is that between machines.
    #[arg(long, default_value_t = Datagrams::USUAL.datagram as u16,
        value_parser = clap::value_parser!(u16).range(MIN_PACKET as i64..=MAX_DATAGRAM as i64))]
    datagram: u16,
}

impl From<DatagramArgs> for Datagrams {
    fn from(DatagramArgs { datagram }: DatagramArgs) -> Self {
        Datagrams { datagram: datagram.into() }
    }
}
