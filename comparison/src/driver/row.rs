//! The summary of all rounds of a cell.

use serde::Serialize;

use crate::{cell::Peer, figures::Figures};

/// The medians of a peer's figures over all rounds, and how this project compares.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    #[serde(flatten)]
    pub(super) figures: Figures,
    /// The median of the ratio of this project's throughput to the peer's, in the same round.
    /// `None` for this project itself.
    pub(super) ratio: Option<f64>,
}

impl Row {
    /// Computes the row of a peer.
    ///
    /// # Panics
    /// If there is no round, or one in which the peer was not measured.
    pub(super) fn of(peer: Peer, rounds: &[Vec<Figures>]) -> Self {
        let of = |peer| rounds.iter().map(move |round| find(round, peer));
        let median_of = |figure: fn(&Figures) -> f64| median(of(peer).map(figure));
        let mut figures = of(peer).next().expect("there is at least one round").clone();
        figures.ops_per_s = median_of(|figures| figures.ops_per_s);
        figures.p50_us = median_of(|figures| figures.p50_us);
        figures.p99_us = median_of(|figures| figures.p99_us);
        let ratios = of(Peer::Consensus)
            .zip(of(peer))
            .map(|(ours, theirs)| ours.ops_per_s / theirs.ops_per_s);
        let ratio = (peer != Peer::Consensus).then(|| median(ratios));
        Self { figures, ratio }
    }
}

fn find(round: &[Figures], peer: Peer) -> &Figures {
    round.iter().find(|figures| figures.peer == peer).expect("each round measures every peer")
}

/// Returns the median. For an even number of values, it is the mean of the two in the middle.
fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    if values.len() % 2 == 1 { values[middle] } else { (values[middle - 1] + values[middle]) / 2.0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cell::Mode;

    fn figures(peer: Peer, ops_per_s: f64) -> Figures {
        let (p50_us, p99_us) = (1.0, 2.0);
        let protocol = peer.protocol().to_owned();
        Figures { peer, protocol, mode: Mode::Mem, clients: 1, ops_per_s, p50_us, p99_us }
    }

    /// Goal: a single bad round does not change the ratio.
    /// Method: three rounds, one bad for this project and one bad for the peer. The ratio is that
    /// of the third.
    #[test]
    fn ratio_is_the_median_of_the_ratios_of_rounds() {
        let round =
            |ours, theirs| vec![figures(Peer::Openraft, theirs), figures(Peer::Consensus, ours)];
        let rounds = [round(10.0, 100.0), round(200.0, 100.0), round(100.0, 10.0)];

        let theirs = Row::of(Peer::Openraft, &rounds);
        assert_eq!((theirs.figures.ops_per_s, theirs.ratio), (100.0, Some(2.0)));

        let ours = Row::of(Peer::Consensus, &rounds);
        assert_eq!((ours.figures.ops_per_s, ours.ratio), (100.0, None));
    }

    /// Goal: the median of an even number of rounds is correct.
    /// Method: two values.
    #[test]
    fn median_of_two_is_their_mean() {
        assert_eq!(median([3.0, 1.0].into_iter()), 2.0);
    }
}
