//! Connection strings, variables and certificates mean what they mean to the real `psql`.
//!
//! Each row of a table has the expected result, environment variables and a string. Both sides run
//! in a process of their own, so that they can have an environment and a home directory.

use std::{
    env, fs,
    io::{Write, stdout},
    process::Command,
};

use consensus_actors::saga::postgres::Database;
use tempfile::TempDir;

use crate::{ports::free_port, postgres::server::Server};

/// Describes what a session has got.
const SESSION: &str = "SELECT concat_ws(' ', 'session:', current_user, current_database(), \
                       inet_server_port(), current_setting('search_path'), version, client_dn) \
                       FROM pg_stat_ssl WHERE pid = pg_backend_pid()";

const RULES: &str = "local all all trust
    host all secret 127.0.0.1/32 scram-sha-256
    hostnossl all plain 127.0.0.1/32 trust
    hostssl all holder 127.0.0.1/32 cert
    host all postgres 127.0.0.1/32 trust";

/// `issue NAME COMMON_NAME ISSUER LAST_YEAR EXTENSIONS` writes NAME.crt and NAME.key.
const FILES: &str = r"
    umask 077
    issue() {
      openssl req -new -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=$2 \
        -keyout $1.key -out request
      printf '[ca]\ndefault_ca=own\n[own]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\n' >rules
      printf 'serial=serial\ndefault_md=sha256\npolicy=any\n[any]\nCN=supplied\n' >>rules
      : >index
      printf %b ${5:-} >extensions
      openssl ca -batch -notext -config rules -in request -out $1.crt -keyfile $3.key \
        $(if [ $1 = $3 ]; then echo -selfsign; else echo -cert $3.crt; fi) \
        -startdate 20000101000000Z -enddate ${4}0101000000Z ${5:+-extfile extensions}
    }
    authority=basicConstraints=critical,CA:TRUE
    named=subjectAltName=DNS:db.example.test
    issue root root root 2999 $authority
    issue impostor root impostor 2999 $authority
    issue old_root old old_root 2001 $authority
    issue middle middle root 2999 $authority
    issue good other root 2999 $named
    issue expired other root 2001 $named
    issue under_old_root other old_root 2999 $named
    issue under_middle other middle 2999 $named
    issue version_1 db.example.test middle 2999
    issue under_good db.example.test good 2999
    issue marked db.example.test root 2999 $authority
    issue own db.example.test own 2999 $authority
    issue own_expired db.example.test own_expired 2001 $authority
    issue address db.example.test root 2999 subjectAltName=IP:127.0.0.1
    issue address_as_name other root 2999 subjectAltName=DNS:127.0.0.1
    issue wildcard other root 2999 'subjectAltName=DNS:*.example.test'
    issue for_clients db.example.test root 2999 extendedKeyUsage=clientAuth
    issue holder holder root 2999
    cat middle.crt >>under_middle.crt
    cat middle.crt >>version_1.crt
    cat good.crt >>under_good.crt
    as_root='openssl ca -config rules -cert root.crt -keyfile root.key'
    $as_root -gencrl -crldays 9 -out empty.crl
    $as_root -revoke good.crt
    $as_root -gencrl -crldays 9 -out good.crl
    { printf '\357\273\277'; sed 's/$/\r/' root.crt; } >windows.crt
    openssl pkey -in holder.key -outform DER -out holder.der
    openssl pkey -in holder.key -aes256 -passout pass:word -out holder.encrypted
    printf '%s\n' '*:*:*:other:wrong' 'db.example.test:*:postgres:secret:a\:b' >passwords
    mkdir -p home/.postgresql
    cp passwords home/.pgpass
    cp root.crt home/.postgresql
    cp holder.crt home/.postgresql/postgresql.crt
    cp holder.key home/.postgresql/postgresql.key
    cp passwords open_passwords
    chmod 644 open_passwords
";

/// The result is `yes`, `no`, or the option that our error must name although `psql` connects.
const STRINGS: &str = r"
    yes | | $TCP
    yes | | $TCP sslrootcert=root.crt
    sslrootcert | | $TCP
    yes | | $TCP user=plain
    no  | PGSSLMODE=require | $TCP user=plain
    no  | PGREQUIRESSL=1 | $TCP user=plain
    yes | PGSSLMODE=require | $TCP sslmode=disable
    no  | PGSSLMODE=require | $TCP sslmode=''
    yes | PGSSLMODE=verify-full PGSSLROOTCERT=windows.crt | $TCP
    no  | PGSSLMODE=require PGSSLROOTCERT=impostor.crt | $TCP
    yes | PGSSLCERT=missing | $TCP
    yes | PGHOST=127.0.0.1 PGPORT=$PORT PGUSER=postgres PGDATABASE=template1 |
    yes | PGHOST=$SOCKET PGPORT=$PORT PGUSER=postgres | template1
    yes | | host=$SOCKET port=$PORT user=postgres sslmode=verify-full
    yes | | hostaddr=127.0.0.1 port=$PORT user=postgres sslmode=require
    no  | | hostaddr=127.0.0.1 port=$PORT user=postgres sslmode=verify-full sslrootcert=root.crt
    yes | | host=$SOCKET/missing,127.0.0.1 port=,$PORT user=postgres
    no  | | host=$SOCKET port=$PORT,$PORT user=postgres
    yes | | $TCP target_session_attrs=primary
    yes | | $TCP target_session_attrs=prefer-standby
    no  | | $TCP target_session_attrs=standby
    no  | | $TCP target_session_attrs=read-only
    yes | | $TCP keepalives=1 keepalives_idle=9 keepalives_interval=2 keepalives_count=3
    yes | | $TCP tcp_user_timeout=5000000 connect_timeout=' 5 '
    no  | | $TCP connect_timeout=5s
    yes | | $TCP client_encoding=LATIN1 gssencmode=disable krbsrvname=x replication=false
    yes | | $TCP fallback_application_name=x sslcompression=0 sslsni=0 password=
    yes | | $TCP options = '-c search_path=a,b' dbname=templat\e1
    yes | | $TCP ssl_max_protocol_version=TLSv1.2
    no  | | $TCP sslmod=require
    no  | | $TCP user=secret
    yes | | $TCP user=secret passfile=passwords channel_binding=require
    no  | | $TCP user=secret passfile=open_passwords
    yes | PGPASSWORD=a:b | $TCP user=secret
    yes | HOME=home | $TCP user=secret
    yes | HOME=home | $TCP user=holder sslmode=verify-ca
    yes | | $TCP user=holder sslcert=holder.crt sslkey=holder.der
    yes | | $TCP sslmode=verify-ca sslrootcert=root.crt sslcrl=empty.crl
    no  | | $TCP sslmode=verify-ca sslrootcert=root.crt sslcrl=good.crl
    yes | | postgres://secret:a%3Ab@127.0.0.1:$PORT/postgres?ssl=true
    yes | | postgresql://127.0.0.1/template1?port=$PORT&user=postgres&application_name=a@b
    yes | | postgresql://postgres@:$PORT/?host=$SOCKET
    yes | | postgresql://postgres@[127.0.0.1]:$PORT
    sslpassword | | $TCP user=holder sslcert=holder.crt sslkey=holder.encrypted sslpassword=word
    sslrootcert | | $TCP sslmode=require sslrootcert=''
    sslcrldir | | $TCP sslcrldir=.
    requirepeer | | $TCP requirepeer=postgres
";

/// The result of `verify-full`, the server's certificate, the trusted one, and the host.
const CERTIFICATES: &str = "
    yes good root DB.example.test
    no  good root other
    no  good impostor db.example.test
    no  expired root db.example.test
    no  under_old_root old_root db.example.test
    yes under_middle root db.example.test
    yes version_1 root db.example.test
    no  version_1 impostor db.example.test
    no  under_good root db.example.test
    yes marked root db.example.test
    no  marked impostor db.example.test
    yes own own db.example.test
    no  own root db.example.test
    no  own_expired own_expired db.example.test
    yes address root db.example.test
    yes address root 127.0.0.1
    no  address root 127.0.0.2
    yes address_as_name root 127.0.0.1
    yes wildcard root db.example.test
    no  wildcard root a.db.example.test
    no  for_clients root db.example.test
";

struct Setup {
    server: Server,
    port: u16,
    files: TempDir,
}

impl Setup {
    fn start() -> Option<Self> {
        let setup =
            Self { server: Server::start()?, port: free_port(), files: TempDir::new().unwrap() };
        let mut psql = Command::new(setup.server.program("psql"));
        let roles = "CREATE USER secret PASSWORD 'a:b'; CREATE USER plain; CREATE USER holder";
        assert!(psql.args(["-Xq", setup.server.config(), "-c", roles]).status().unwrap().success());
        let made = Command::new("sh").args(["-efc", FILES]).current_dir(&setup.files).output();
        assert!(made.as_ref().unwrap().status.success(), "{made:?}");
        setup.serve_with("good");
        Some(setup)
    }

    fn serve_with(&self, certificate: &str) {
        let read = |name: &str| fs::read_to_string(self.files.path().join(name)).unwrap();
        let port = self.port;
        let settings =
            format!("ssl=on\nssl_ca_file='root.crt'\nlisten_addresses='127.0.0.1'\nport={port}");
        self.server.restart_with(&[
            ("root.crt", &read("root.crt")),
            ("server.crt", &read(&format!("{certificate}.crt"))),
            ("server.key", &read(&format!("{certificate}.key"))),
            ("pg_hba.conf", RULES),
            ("postgresql.auto.conf", &settings),
        ]);
    }

    fn expand(&self, text: &str) -> String {
        let tcp =
            "host=db.example.test hostaddr=127.0.0.1 port=$PORT user=postgres dbname=postgres";
        let text = text.trim().replace("$TCP", tcp).replace("$PORT", &self.port.to_string());
        text.replace("$SOCKET", &self.server.directory())
    }

    /// Returns both outputs unless both sides do what is expected.
    fn difference(&self, expected: &str, variables: &str, string: &str) -> Option<String> {
        let string = self.expand(string);
        let variables = self.expand(variables);
        let mut psql = Command::new(self.server.program("psql"));
        psql.args(["-XAtw", "-d", &string, "-c", SESSION]);
        let mut this_test = Command::new(env::current_exe().unwrap());
        this_test.args(["strings_mean_what_they_mean_to_psql", "--nocapture"]);
        let [theirs, ours] = [psql, this_test].map(|mut command| {
            command.current_dir(&self.files).env_clear().env("HOME", ".").env("CONNECT", &string);
            command.envs(variables.split(' ').filter_map(|variable| variable.split_once('=')));
            let output = command.output().unwrap();
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
        });
        let session =
            |output: &str| Some(output.split_once("session:")?.1.lines().next()?.to_owned());
        let is_expected = match expected {
            "yes" => session(&theirs).is_some() && session(&theirs) == session(&ours),
            "no" => session(&theirs).is_none() && ours.contains("refusal:"),
            option => session(&theirs).is_some() && ours.contains(&format!("`{option}`")),
        };
        (!is_expected)
            .then(|| format!("{expected}: {variables} {string}\npsql: {theirs}we: {ours}"))
    }
}

async fn describe_session(string: &str) -> Result<String, Box<dyn std::error::Error>> {
    let client = Database::new(string)?.connect().await?;
    Ok(client.query_one(SESSION, &[]).await?.get(0))
}

// Goal: a string gives the same session as in psql, or an error that names the missing option.
// Method: the test starts itself for each string, which it then finds in `CONNECT`.
#[tokio::test]
async fn strings_mean_what_they_mean_to_psql() {
    if let Ok(string) = env::var("CONNECT") {
        let outcome = describe_session(&string).await;
        let line = outcome.unwrap_or_else(|error| format!("refusal: {error}"));
        return writeln!(stdout(), "{line}").unwrap();
    }
    let Some(setup) = Setup::start() else { return };
    let mut differences = String::new();
    for row in STRINGS.trim().lines() {
        let [expected, variables, string] = Vec::from_iter(row.split('|')).try_into().unwrap();
        let expected = expected.trim();
        // For a remote host, our default is stricter than psql's. Two rows above test that.
        let chooses_tls = ["sslmode", "requiressl", "sslrootcert"]
            .iter()
            .any(|option| row.to_lowercase().contains(option));
        let mode = if row.contains("$TCP") && !chooses_tls { "PGSSLMODE=prefer" } else { "" };
        differences.extend(setup.difference(expected, &format!("{variables} {mode}"), string));
    }
    assert!(differences.is_empty(), "{differences}");
}

// Goal: a server's certificate is accepted if, and only if, psql accepts it.
#[test]
fn certificates_are_judged_as_by_psql() {
    let Some(setup) = Setup::start() else { return };
    let mut differences = String::new();
    for row in CERTIFICATES.trim().lines() {
        let [expected, own, root, host] =
            Vec::from_iter(row.split_whitespace()).try_into().unwrap();
        setup.serve_with(own);
        let string = format!(
            "host={host} hostaddr=127.0.0.1 port=$PORT user=postgres sslmode=verify-full \
             sslrootcert={root}.crt application_name={own}"
        );
        differences.extend(setup.difference(expected, "", &string));
    }
    assert!(differences.is_empty(), "{differences}");
}

// Goal: a renewed `sslrootcert` counts without a restart, and a deleted one turns no check off.
#[tokio::test]
async fn renewed_authorities_are_read() {
    let Some(setup) = Setup::start() else { return };
    let roots = setup.files.path().join("impostor.crt");
    let string = format!("$TCP sslmode=require sslrootcert='{}'", roots.display());
    let database = Database::new(&setup.expand(&string)).unwrap();
    fs::remove_file(&roots).unwrap();
    let error = database.connect().await.unwrap_err();
    assert!(error.to_string().contains("certificate"), "{error}");
    fs::copy(setup.files.path().join("root.crt"), &roots).unwrap();
    database.connect().await.unwrap();
}
