//! A procedure as the last call of a transaction.

use consensus_actors::Family;

use super::*;

/// Moves 10 cents from each of `payers` to the partition `a`. Returns the balances that it has seen.
async fn collect(bank: &Keyspace<Bank>, payers: &[&str], key: &str) -> Result<Vec<u64>> {
    let withdrawals = payers.iter().map(|payer| bank.accounts.at(*payer).withdraw(10));
    let procedure = bank.at("a").collect(10 * payers.len() as u64);
    Ok(bank.transaction().calls(withdrawals).then(procedure).key(key).commit().await?.1)
}

// Goal: the procedure gets the earlier replies, and either side can refuse the whole.
// Method: one group has all partitions, so it prepares calls and runs the procedure too.
#[tokio::test]
async fn procedure_ends_a_transaction() -> Result {
    in_both_storages(async |_, bank| {
        bank.accounts.at("b/x").deposit(25).await?;
        bank.accounts.at("c/x").deposit(15).await?;
        for _ in 0..2 {
            assert_eq!(collect(&bank, &["b/x", "c/x"], "first").await?, [15, 5]);
        }
        let error = collect(&bank, &["b/x", "c/x"], "second").await.unwrap_err();
        assert_eq!((error.refused_call(), error.refusal()), (Some(1), Some(Short)));
        bank.accounts.at("a/own").deposit(980).await?;
        for payers in [&["b/x"][..], &[]] {
            bank.accounts.at("a/own").deposit(1).await?;
            let error = collect(&bank, payers, &format!("{payers:?}")).await.unwrap_err();
            assert_eq!((error.refused_call(), error.refusal()), (Some(payers.len()), Some(Short)));
        }
        assert_eq!([bank.at("a").total().await?, bank.at("b").total().await?], [1_002, 15]);
        Ok(())
    })
    .await
}

// Goal: a reply that only looks like an `Err` never leaves a part of its transaction in effect.
#[tokio::test]
async fn reply_like_an_error_changes_nothing() -> Result {
    let server = Server::start();
    let bank = server.bank(Storage::Memory).await;
    for earlier in [Some(bank.accounts.at("b/x").deposit(1)), None] {
        let credit = bank.at("a").credit("Err".into());
        let result = bank.transaction().calls(earlier).then(credit).commit().await;
        assert_eq!(code_of(result), Some(Code::Panicked));
    }
    assert_eq!([bank.at("a").total().await?, bank.at("b").total().await?], [0, 0]);
    Ok(())
}

// Goal: an idempotency key belongs to the partition, with earlier calls and without.
#[tokio::test]
async fn key_is_not_reused_with_other_calls() -> Result {
    let server = Server::start();
    let bank = server.bank(Storage::Memory).await;
    bank.accounts.at("b/x").deposit(50).await?;
    collect(&bank, &[], "alone").await?;
    collect(&bank, &["b/x"], "joined").await?;
    assert_eq!(code_of(collect(&bank, &["b/x"], "alone").await), Some(Code::KeyReused));
    assert_eq!(code_of(collect(&bank, &[], "joined").await), Some(Code::KeyReused));
    assert_eq!(bank.at("b").total().await?, 40);
    Ok(())
}

// Goal: transactions that lock what each other's procedures use all commit.
#[tokio::test]
async fn crossing_transactions_commit() -> Result {
    let server = Server::start();
    let bank = server.node.keyspace::<Bank>("bank").groups(2).await?;
    let partitions = ["a", "b", "c", "d"];
    for name in partitions {
        bank.accounts.at(format!("{name}/own")).deposit(100).await?;
    }
    let mut transactions = tokio::task::JoinSet::new();
    for (from, to) in
        partitions.iter().flat_map(|from| partitions.map(|to| (*from, to))).cycle().take(80)
    {
        let withdrawal = (from != to).then(|| bank.accounts.at(format!("{from}/own")).withdraw(1));
        let procedure = bank.at(to).collect(u64::from(from != to));
        transactions
            .spawn(bank.transaction().calls(withdrawal).then(procedure).timeout("60s").commit());
    }
    for result in transactions.join_all().await {
        result?;
    }
    for name in partitions {
        assert_eq!(bank.at(name).total().await?, 100);
    }
    Ok(())
}

// Goal: calls that could not be right are refused before anything happens.
#[tokio::test]
async fn mistakes_are_refused() -> Result {
    let server = Server::start();
    let bank = server.bank(Storage::Memory).await;
    let others: Family<Account> = server.node.family("others").await?;
    let procedure = || bank.at("a").collect(1);
    let deposit = || others.at("x").deposit(1);
    let begin = || bank.transaction();
    let own_partition = begin().call(bank.accounts.at("a/x").withdraw(0)).then(procedure());
    let other_scope = begin().call(deposit()).then(procedure()).key("k").scope(&others.at("x"));
    let refusals = [
        (own_partition.commit().await.map(drop), "own partition"),
        (begin().then(procedure()).call(deposit()).commit().await.map(drop), "the last call"),
        (begin().then(procedure()).then(procedure()).commit().await.map(drop), "the last call"),
        (begin().call(bank.at("b").total()).commit().await.map(drop), "a query of a partition"),
        (other_scope.commit().await.map(drop), "leave out the scope"),
        (begin().call(deposit()).then(procedure()).commit().await.map(drop), "#[arg(replies)]"),
    ];
    for (result, advice) in refusals {
        let error = result.unwrap_err();
        assert!(
            error.code() == Code::InvalidArgument && error.message().contains(advice),
            "{error}"
        );
    }
    assert_eq!([bank.at("a").total().await?, others.at("x").balance().await?], [0, 0]);
    Ok(())
}

#[cfg(feature = "workflows")]
mod in_workflows {
    use consensus_actors::workflow::{Ending, Flow, Run, Stop, Workflow};

    use super::*;

    #[derive(Clone, Serialize, Deserialize, Deterministic)]
    struct Collection;

    impl Workflow for Collection {
        type Output = Vec<u64>;
        type Services = Keyspace<Bank>;

        async fn run(&self, flow: &mut Flow, bank: &Keyspace<Bank>) -> Result<Vec<u64>, Stop> {
            flow.call("fill", bank.at("b").fill(1, false)).await?;
            let withdrawal = bank.accounts.at("b/0").withdraw(1);
            let transaction = bank.transaction().call(withdrawal).then(bank.at("a").collect(1));
            Ok(flow.transaction("collect", transaction).await?.map_err(Stop::failed)?.1)
        }
    }

    // Goal: a workflow calls procedures, and its own mark is not among the replies that they get.
    #[tokio::test]
    async fn workflow_calls_procedures() -> Result {
        let server = Server::start();
        let bank = server.bank(Storage::Memory).await;
        let runs = server.node.family::<Run<Collection>>("collections").await?;
        server.node.workflow(&runs, bank.clone())?;
        runs.at("one").start(Collection).await?.unwrap();
        assert_eq!(soon(runs.at("one").wait()).await?, Ending::Completed(vec![0]));
        assert_eq!([bank.at("a").total().await?, bank.at("b").total().await?], [1, 0]);
        Ok(())
    }
}

// Goal: a procedure that takes a call for a repeat does not commit the earlier commands again.
#[tokio::test]
async fn procedure_without_a_change_commits_no_command() -> Result {
    let server = Server::start();
    let bank = server.bank(Storage::Memory).await;
    let payee = bank.accounts.at("b/x");
    let idle = || bank.at("a").fill(0, false);
    let after_command = bank.transaction().call(payee.deposit(1)).then(idle()).commit().await;
    assert_eq!(code_of(after_command), Some(Code::OrderRefused));
    let (balance, ()) = bank.transaction().call(payee.balance()).then(idle()).commit().await?;
    assert_eq!(balance, 0);
    Ok(())
}
