"""A bank that spans replicated wallets and rows of PostgreSQL, with SQL that reads a row and then writes it."""

import http.client
import itertools
import threading
import time

from cluster import Case, Postgres, eventually, start

WALLETS = [f"wallet-{number}" for number in range(6)]


class Saver(threading.Thread):
    """Moves one cent after the other to one of two rows. After an error, it repeats that at the next node."""

    def __init__(self, nodes, wallet):
        super().__init__(daemon=True)
        self.nodes, self.wallet, self.count, self.is_ending = nodes, wallet, 0, False
        self.start()

    def run(self):
        for node in itertools.cycle(self.nodes):
            try:
                status, _ = node.request(f"/save/{self.wallet}/{self.count % 2}/{self.wallet}-{self.count}", {})
            except (OSError, http.client.HTTPException):
                status = None
            if status != 200:
                time.sleep(0.05)
                continue
            self.count += 1
            if self.is_ending:
                return


class Bank(Case):
    def test_the_sum_survives_kills_and_a_failover(self):
        primary = Postgres(self)
        primary.sql("CREATE TABLE savings (id int PRIMARY KEY, cents bigint); INSERT INTO savings VALUES (0, 0), (1, 0)")
        standby = Postgres(self, primary)
        primary.sql("ALTER SYSTEM SET synchronous_standby_names = '*'")
        primary.sql("SELECT pg_reload_conf()")
        eventually(lambda: primary.sql("SELECT sync_state FROM pg_stat_replication") == ["sync"])
        nodes = self.cluster()
        for node in nodes:
            hosts = f"host=127.0.0.1,127.0.0.1 port={primary.port},{standby.port}"
            node.env["SAVINGS"] = f"{hosts} user=depot dbname=postgres target_session_attrs=read-write"
        start(nodes)
        savers = [Saver(nodes, wallet) for wallet in WALLETS]

        def await_progress():
            before = sum(saver.count for saver in savers)
            eventually(lambda: sum(saver.count for saver in savers) > before + 30, 60)

        for node in nodes[:2]:
            await_progress()
            node.kill()
            start([node])
        await_progress()
        nodes[2].kill()
        primary.crash()
        standby.sql("SELECT pg_promote()")
        await_progress()
        for saver in savers:
            saver.is_ending = True
        eventually(lambda: not any(saver.is_alive() for saver in savers))
        eventually(lambda: not standby.sql("SELECT gid FROM pg_prepared_xacts"))

        taken = [-nodes[0].query("cents", f"wallets/keys/{wallet}") for wallet in WALLETS]
        self.assertEqual(taken, [saver.count for saver in savers])
        self.assertEqual(standby.sql("SELECT sum(cents) FROM savings"), [str(sum(taken))])
