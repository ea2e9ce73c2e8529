//! Fetches entries, and checks that they continue the history which the generation has.

use std::collections::BTreeSet;

use consensus_core::GroupId;

use super::{Collector, Setback, State, next_part, unexpected_answer};
use crate::{
    archive::points::Summary,
    base::error::{Code, Error},
    group::spool::Entries,
    node::{
        data_directory::seed::format::Part,
        operations::backup::{
            entries::{Process, take_wanted},
            follow::{Survey, Wanted},
        },
        peer_questions::Positions,
    },
};

impl Collector<'_> {
    /// Fetches the next entries of the chosen groups. Returns whether more of them wait.
    pub(super) async fn fetch(
        &mut self,
        is_chosen: &dyn Fn(&String) -> bool,
    ) -> Result<bool, Setback> {
        let generation = self.generation;
        let wanted = Wanted::Entries(generation.state.borrow().positions(is_chosen));
        let (survey, mut parts) = generation.ask::<Survey>(self.turn, wanted).await?;
        let mut offered = Vec::new();
        while let Some(part) = next_part(&mut parts).await? {
            let Part::Entries(entries) = part else { return Err(unexpected_answer().into()) };
            offered.push(entries);
        }
        generation.archiver.admit(&survey.fingerprints)?;
        generation.state.borrow().summary.check_same_history(&survey)?;
        let has_more = survey.has_more;
        generation.state.borrow_mut().on_survey(survey);
        let taken = generation.state.borrow_mut().take_entries(&offered);
        for entries in taken {
            self.log.add(Part::Entries(entries)).await;
        }
        Ok(has_more)
    }
}

impl State {
    fn positions(&self, is_chosen: &dyn Fn(&String) -> bool) -> Positions {
        let chosen = self.tracks.iter().filter(|(name, _)| is_chosen(name));
        chosen.map(|(name, track)| (GroupId::named(name), track.last_index)).collect()
    }

    fn on_survey(&mut self, survey: Survey) {
        // A replica may have supplied a base before its divergence was noticed.
        self.give_up(&|name, track| {
            let source = survey.processes.get(&track.source);
            source.is_some_and(|source| source.diverged.contains(&GroupId::named(name)))
        });
        self.summary.on_survey(&survey);
        self.incremental = survey.incremental;
        self.whole = survey.whole;
    }

    /// Returns the entries that continue a track, and moves the tracks on.
    fn take_entries(&mut self, offered: &[Entries]) -> Vec<Entries> {
        let mut positions = self.positions(&|_| true);
        let taken = take_wanted(offered, &mut positions);
        for (name, track) in &mut self.tracks {
            track.last_index = positions[&GroupId::named(name)];
        }
        self.summary.log_bytes += taken.iter().map(Entries::bytes).sum::<usize>() as u64;
        taken
    }
}

impl Summary {
    /// A cluster that was started from images of its disks puts other entries at the same indexes.
    /// That cannot have happened while any one of its processes has kept running.
    fn check_same_history(&self, survey: &Survey) -> Result<(), Setback> {
        let has_kept_running = |(node, process): (_, &Process)| {
            survey.processes.get(node).is_some_and(|present| present.id == process.id)
        };
        if self.processes.iter().any(has_kept_running) {
            return Ok(());
        }
        if !survey.has_majority {
            let message = "the called node reaches no majority of the cluster; see `doctor`";
            return Err(Error::new(Code::NoMajority, message).into());
        }
        if self.processes.is_empty() {
            return Ok(());
        }
        Err(Setback::Final("all nodes have restarted".to_owned()))
    }

    fn on_survey(&mut self, survey: &Survey) {
        let running = || survey.processes.values().map(|process| &process.build);
        let count_of = |build: &String| running().filter(|other| *other == build).count();
        let highest_count = running().map(count_of).max();
        let prevailing = BTreeSet::from_iter(
            running().filter(|build| Some(count_of(build)) == highest_count).cloned(),
        );
        if self.processes.is_empty() {
            self.builds = prevailing;
        } else if survey.has_majority {
            self.builds.retain(|build| prevailing.contains(build));
        }
        self.processes.retain(|node, _| survey.members.contains(node));
        self.processes.extend(survey.processes.clone());
        self.cluster.clone_from(&survey.cluster);
        self.fingerprints.clone_from(&survey.fingerprints);
    }
}
