use consensus_actors::saga::StepOutcome;

fn charge(answer: Result<(), std::io::Error>) -> StepOutcome<(), std::io::Error> {
    answer.into()
}

fn main() {}
