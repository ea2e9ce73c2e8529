//! Nodes found the directory and start groups, while their views of the members lag.

use consensus_core::{
    GroupId, Members, Membership, NodeId,
    directory::{Command, Directory, Founding, Mutant, Origin},
    sim::Random,
};

use super::{changed, node};

const GROUPS: usize = 6;

struct Node {
    id: NodeId,
    /// The position in the history of the members that the node knows.
    view: usize,
    answers: Vec<(NodeId, Membership)>,
    directory: Option<Membership>,
    origins: [Option<Origin>; GROUPS],
}

struct World {
    random: Random,
    mutant: Option<Mutant>,
    history: Vec<Membership>,
    nodes: Vec<Node>,
    state: Directory,
}

pub(super) fn run(seed: u64, mutant: Option<Mutant>) {
    let mut random = Random::new(seed, 0);
    let mut unused: Vec<NodeId> = (1..=7).map(node).collect();
    random.shuffle(&mut unused);
    let founders = Members::from_iter(unused.drain(..3));
    let new = |id, view| Node {
        id,
        view,
        answers: Vec::new(),
        directory: None,
        origins: Default::default(),
    };
    let nodes = founders.voters().map(|id| new(id, 0)).collect();
    let state = mutant.into_iter().fold(Directory::default(), Directory::with_mutant);
    let mut world = World { random, mutant, history: vec![founders.into()], nodes, state };
    for _ in 0..400 {
        if world.random.below(50) == 0
            && let Some(id) = unused.pop()
        {
            let next = changed(&world.members().clone(), id, &mut world.random);
            world.nodes.extend(next.is_member(id).then(|| new(id, world.history.len())));
            world.history.push(next);
        }
        world.step();
        world.check();
    }
}

impl World {
    fn members(&self) -> &Membership {
        self.history.last().unwrap()
    }

    fn step(&mut self) {
        let members = self.members().clone();
        let [at, peer] = [(); 2].map(|()| self.random.place(self.nodes.len()));
        let Node { id: peer, view, directory, .. } = &self.nodes[peer];
        let peer = *peer;
        let peer_view = *view;
        let peer_directory = directory.clone();
        let node = &mut self.nodes[at];
        let group = self.random.place(GROUPS);
        let founding = Founding::new(node.id, self.history[node.view].clone());
        let founding = self.mutant.into_iter().fold(founding, Founding::with_mutant);
        match (self.random.below(6), node.directory.clone()) {
            (0, _) if members.is_member(node.id) => node.view = self.history.len() - 1,
            (1..=3, None) => match peer_directory {
                None => node.answers.insert(0, (peer, self.history[peer_view].clone())),
                Some(first) if first.is_member(peer) && founding.copies_from(peer) => {
                    node.directory = Some(first);
                }
                Some(_) => {}
            },
            (4, None) => node.directory = founding.found(&node.answers),
            (5, None) if node.view == 0 => node.origins[group] = Some(Origin::Founders),
            (_, Some(first)) if members.is_member(node.id) && first.is_member(node.id) => {
                let groups =
                    (0..GROUPS).filter(|group| node.origins[*group] == Some(Origin::Founders));
                let groups = groups.map(|group| GroupId(group as u64)).collect();
                let id = GroupId(group as u64);
                let founders = Members::default();
                self.state.execute(Command::Enroll { node: node.id, first, founders, groups });
                self.state.execute(Command::Follow(self.history[node.view].clone()));
                self.state.execute(Command::AddGroups(vec![(id, true)]));
                let known = node.origins[group].take();
                node.origins[group] = known.or_else(|| self.state.origin(id).cloned());
            }
            _ => {}
        }
    }

    fn check(&self) {
        let members = || self.nodes.iter().filter(|node| self.members().is_member(node.id));
        let first = members().filter_map(|member| {
            member.directory.as_ref().filter(|first| first.is_member(member.id))
        });
        assert!(first.is_sorted_by(|a, b| a == b), "members have different directories");
        for group in 0..GROUPS {
            let origins = members().filter_map(|node| node.origins[group].as_ref());
            assert!(origins.is_sorted_by(|a, b| a == b), "a group has two origins");
        }
    }
}
