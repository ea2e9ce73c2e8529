"""A billing service whose payment provider is down until the outbox is full."""

from pathlib import Path

from cluster import Case, eventually, kill, start

OUTBOX, CUSTOMERS, CENTS = 50, 10, 1000


class Billing(Case):
    def fill_outbox(self, report):
        self.provider = Path("provider").resolve()
        self.nodes = self.cluster()
        self.deploy(report)
        for number in range(OUTBOX):
            self.assertEqual(self.pay(number % CUSTOMERS)[0], 200)
        self.assertEqual(self.pay(0)[1]["code"], "CX110")

    def deploy(self, report):
        kill(self.nodes)
        for node in self.nodes:
            node.env |= {"PROVIDER": self.provider, "REPORT": report}
        start(self.nodes)

    def pay(self, customer):
        path = f"/v1/groups/bills/keys/{customer}/commands/pay"
        return self.nodes[0].request(path, {"cents": CENTS}, headers={"Consensus-Deadline": "20s"})

    def booked(self):
        paths = (f"/v1/groups/bills/keys/{customer}/queries/booked" for customer in range(CUSTOMERS))
        return sum(self.nodes[0].get(path, headers={"Consensus-Deadline": "20s"})["reply"] for path in paths)

    def check_books(self):
        eventually(lambda: self.booked() >= OUTBOX * CENTS)
        self.assertEqual(len(list(self.provider.iterdir())), OUTBOX)
        self.assertEqual(self.booked(), OUTBOX * CENTS)
        self.assertEqual(self.pay(0)[0], 200)

    def test_sink_that_calls_back_books_each_charge(self):
        self.fill_outbox("call")
        self.provider.mkdir()
        self.check_books()

    def test_doctor_names_a_cycle_and_a_reply_ends_it(self):
        self.fill_outbox("task")
        self.provider.mkdir()
        cycle = 'a cycle: the full outbox of bills.1-of-1 waits for the sink "charge"'
        eventually(lambda: cycle in self.nodes[0].cli("doctor", code=None))
        self.assertEqual(self.booked(), 0)
        self.deploy("reply")
        self.check_books()
