//! The settings of a database's sessions: roles, durability, cancelled statements, failovers,
//! and TLS.

use std::{
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_actors::{
    Code, MemoryCluster,
    transaction::{TransactionId, Vote},
};
use tokio::time::{sleep, timeout};

use crate::{
    ports::free_port,
    postgres::{
        bank::{Ledger, prepare},
        branches::branch,
        server::Server,
    },
};

const INSERT: &str = "INSERT INTO account VALUES ('alice', 1)";

/// Waits until a query returns true.
async fn wait_for(ledger: &Ledger, query: &str) {
    let client = ledger.client().await;
    let is_true = async {
        while !client.query_one(query, &[]).await.unwrap().get::<_, bool>(0) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(30), is_true).await.expect(query);
}

// Goal: a node can end a branch whose statements have taken another role.
#[tokio::test]
async fn branch_belongs_to_the_role_of_the_node() {
    let Some(server) = Server::start() else { return };
    let ledger = Ledger::on(Arc::new(server)).await;
    let roles = "CREATE ROLE tenant; CREATE ROLE node LOGIN IN ROLE tenant; \
                 GRANT ALL ON SCHEMA public TO node; GRANT ALL ON account TO tenant";
    ledger.execute(roles).await;
    let cluster = MemoryCluster::start(1).unwrap();
    let connecting = ledger.connecting(&cluster.nodes()[0], "ledger");
    let service = connecting.configure(|config| _ = config.user("node")).await.unwrap();
    let vote = prepare(&service, branch(1), &format!("SET LOCAL ROLE tenant; {INSERT}")).await;
    assert!(matches!(vote, Ok(Vote::Yes(_))), "{vote:?}");
    service.get().commit_prepared(TransactionId(1)).await.unwrap();
    assert_eq!(ledger.cents("alice").await, 1);
}

// Goal: a commit waits for the synchronous standby, although the role's default says otherwise.
// Method: the standby does not exist.
#[tokio::test]
async fn commit_waits_for_the_standby() {
    let Some(server) = Server::start() else { return };
    let ledger = Ledger::on(Arc::new(server)).await;
    ledger.execute("ALTER ROLE postgres SET synchronous_commit = off").await;
    let (_cluster, service) = ledger.with_node().await;
    prepare(&service, branch(1), INSERT).await.unwrap();
    service.get().rollback_prepared(TransactionId(2)).await.unwrap();
    let require = async |names: &str| {
        ledger.execute(&format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'")).await;
        ledger.execute("SELECT pg_reload_conf()").await;
    };
    require("absent").await;
    // The server applies the setting a moment later. Then a commit of this session waits.
    let probe = ledger.client().await;
    let create = "SET synchronous_commit = on; CREATE TABLE IF NOT EXISTS probe (); \
                  INSERT INTO probe DEFAULT VALUES";
    while timeout(Duration::from_secs(1), probe.batch_execute(create)).await.is_ok() {}
    let waits = "SELECT count(*) > 0 FROM pg_stat_activity \
                 WHERE wait_event = 'SyncRep' AND query LIKE 'COMMIT PREPARED%'";
    let (committed, ()) = tokio::join!(service.get().commit_prepared(TransactionId(1)), async {
        wait_for(&ledger, waits).await;
        require("").await;
    });
    committed.unwrap();
}

// Goal: a statement whose transaction has timed out is cancelled, and releases its locks.
#[tokio::test]
async fn abandoned_statement_is_cancelled() {
    let Some(ledger) = Ledger::open().await else { return };
    let (_cluster, service) = ledger.with_node().await;
    let sleeping = "SELECT count(*) FROM pg_stat_activity \
                    WHERE datname = current_database() AND wait_event = 'PgSleep'";
    let begun = format!("SELECT ({sleeping}) = 1");
    let statements = format!("{INSERT}; SELECT pg_sleep(600)");
    tokio::select! {
        vote = prepare(&service, branch(1), &statements) => panic!("{vote:?}"),
        () = wait_for(&ledger, &begun) => {}
    }
    wait_for(&ledger, &format!("SELECT ({sleeping}) = 0")).await;
    ledger.open_account("alice", 2).await;
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

// Goal: the rollback of a branch is logged as an error if, and only if, the server's timeline has
// changed since the branch was prepared.
// Method: a recovery from an empty archive begins a new timeline, as a promotion does.
#[tokio::test]
async fn rollback_after_a_failover_is_logged() {
    let Some(server) = Server::start() else { return };
    let ledger = Ledger::on(Arc::new(server)).await;
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone()).finish();
    let _logging = tracing::subscriber::set_default(subscriber);
    let errors = || String::from_utf8_lossy(&log.0.lock().unwrap()).matches("failover").count();
    let (_cluster, service) = ledger.with_node().await;
    for id in [1, 2] {
        prepare(&service, branch(id), "SELECT 1").await.unwrap();
    }
    service.get().rollback_prepared(TransactionId(1)).await.unwrap();
    let settings = "listen_addresses = ''\nrestore_command = 'false'\nhot_standby = off";
    ledger.server.restart_with(&[("recovery.signal", ""), ("postgresql.auto.conf", settings)]);
    let (_cluster, service) = ledger.with_node().await;
    prepare(&service, branch(3), "SELECT 1").await.unwrap();
    service.get().rollback_prepared(TransactionId(3)).await.unwrap();
    assert_eq!(errors(), 0);
    service.get().rollback_prepared(TransactionId(2)).await.unwrap();
    assert_eq!(errors(), 1);
}

// Goal: each `sslmode` checks what it does in libpq, and an error names the option at fault.
#[tokio::test]
async fn connection_strings_choose_the_checks_of_tls() {
    let Some(server) = Server::start() else { return };
    let directory = tempfile::tempdir().unwrap();
    let authority = |name: &str| {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let issuer =
            rcgen::CertifiedIssuer::self_signed(params, rcgen::KeyPair::generate().unwrap());
        let issuer = issuer.unwrap();
        let path = directory.path().join(name);
        std::fs::write(&path, issuer.pem()).unwrap();
        (issuer, format!("sslrootcert={}", path.display()))
    };
    let (issuer, right) = authority("right");
    let (_, wrong) = authority("wrong");
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(["db.test".to_owned()]).unwrap();
    let certificate = params.signed_by(&key, &issuer).unwrap().pem();
    let port = free_port();
    server.restart_with(&[
        ("server.crt", &certificate),
        ("server.key", &key.serialize_pem()),
        ("pg_hba.conf", "hostssl all all 127.0.0.1/32 trust"),
        (
            "postgresql.auto.conf",
            &format!("ssl = on\nlisten_addresses = '127.0.0.1'\nport = {port}"),
        ),
    ]);
    let cluster = MemoryCluster::start(1).unwrap();
    for (number, (options, error)) in [
        (format!("host=db.test sslmode=verify-full {right}"), None),
        (format!("host=other.test sslmode=verify-ca {right}"), None),
        ("host=other.test sslmode=require".to_owned(), None),
        (format!("host=other.test sslmode=verify-full {right}"), Some((Code::Application, "name"))),
        (format!("host=db.test sslmode=require {wrong}"), Some((Code::Application, "Issuer"))),
        ("host=db.test sslmode=verify-full".to_owned(), Some((Code::Application, "Issuer"))),
        (
            format!("host=db.test sslmode=verify-full {right}.pem"),
            Some((Code::Config, "`sslrootcert`")),
        ),
    ]
    .into_iter()
    .enumerate()
    {
        let config = format!("hostaddr=127.0.0.1 port={port} user=postgres {options}");
        match (cluster.nodes()[0].postgres(number.to_string(), config).await, error) {
            (Ok(_), None) => {}
            (Err(error), Some((code, part)))
                if error.code() == code && error.message().contains(part) => {}
            (connected, _) => panic!("{options}: {connected:?}"),
        }
    }
}

// Goal: certificates like those of PostgreSQL's manual work for the server and for the client. They
// have only a common name, and version 1 before OpenSSL 3.2. A wrong name or authority is refused.
#[tokio::test]
async fn version_1_certificates_are_accepted() {
    let Some(server) = Server::start() else { return };
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path().display();
    for arguments in [
        "req -x509 -new -nodes -subj /CN=root.test -keyout root.key -out root.crt",
        "req -x509 -new -nodes -subj /CN=root.test -keyout impostor.key -out impostor.crt",
        "req -new -nodes -subj /CN=db.test -keyout db.key -out db.csr",
        "x509 -req -in db.csr -CA root.crt -CAkey root.key -CAcreateserial -out db.crt",
    ] {
        let mut openssl = std::process::Command::new("openssl");
        let output = openssl.args(arguments.split(' ')).current_dir(&temporary).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let read = |file: &str| std::fs::read_to_string(format!("{directory}/{file}")).unwrap();
    let port = free_port();
    let settings = format!(
        "ssl = on\nssl_ca_file = 'root.crt'\nlisten_addresses = '127.0.0.1'\nport = {port}"
    );
    server.restart_with(&[
        ("root.crt", &read("root.crt")),
        ("server.crt", &read("db.crt")),
        ("server.key", &read("db.key")),
        ("pg_hba.conf", "hostssl all all 127.0.0.1/32 trust clientcert=verify-ca"),
        ("postgresql.auto.conf", &settings),
    ]);
    let cluster = MemoryCluster::start(1).unwrap();
    let cases = [
        ("host=other.test sslmode=require", None, None),
        ("host=other.test sslmode=verify-ca", Some("root"), None),
        ("host=db.test sslmode=verify-full", Some("root"), None),
        ("host=other.test sslmode=verify-full", Some("root"), Some("only the common name")),
        ("host=db.test sslmode=verify-full", Some("impostor"), Some("certificate")),
    ];
    for (number, (options, authority, refusal)) in cases.into_iter().enumerate() {
        let mut config = format!(
            "hostaddr=127.0.0.1 port={port} user=postgres {options} sslcert='{directory}/db.crt' \
             sslkey='{directory}/db.key'"
        );
        config.extend(authority.map(|name| format!(" sslrootcert='{directory}/{name}.crt'")));
        match (cluster.nodes()[0].postgres(number.to_string(), config).await, refusal) {
            (Ok(_), None) => {}
            (Err(error), Some(part)) if error.message().contains(part) => {}
            (connected, _) => panic!("{options} {authority:?}: {connected:?}"),
        }
    }
}
