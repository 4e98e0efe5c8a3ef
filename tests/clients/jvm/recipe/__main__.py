"""The scenarios overlap, because three of them must outlast a message's 16 retries."""

from contextlib import ExitStack
from pathlib import Path

from testkit import ROOT, Dedup, JavaProcess, Json, wait_until, work_dir
from testkit.brokers import shared
from testkit.brokers.rocketmq_client import create_topic
from testkit.proxy import TcpProxy

JAR = ROOT / "infra/examples/rocketmq/target/rocketmq-example.jar"
JAVA_OPTIONS = ["-Dcom.rocketmq.remoting.client.connect.timeout=60000", "-Drocketmq.log.level=WARN"]
TOPICS = ["orders", "control", "failing", "outage", "refunds"]
OBSERVED = [f"%{kind}%{topic}-billing" for topic in TOPICS for kind in ("RETRY", "DLQ")]


def post(dedup: Dedup, path: str, **body: object) -> Json:
    return dedup.api.call("POST", f"/v1/{path}", body)


def wait_for(process: JavaProcess, text: str) -> None:
    process.wait_until_ready(lambda: text in process.output())


def lines(process: JavaProcess, prefix: str) -> list[str]:
    return sorted(line for line in process.output().splitlines() if line.startswith(prefix))


def passed(name: str) -> None:
    print(f"ok: {name}", flush=True)


class Scenarios:
    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        self.directory = stack.enter_context(work_dir())
        self.dedup = stack.enter_context(Dedup())
        self.proxy = stack.enter_context(TcpProxy(self.dedup.api.port))
        self.name_server = stack.enter_context(shared("rocketmq"))
        # Clients notice a topic that appears later only after 30 s.
        for topic in TOPICS + OBSERVED:
            create_topic(self.name_server, topic)
        self.dedup.create_topic("orders")
        self.dedup.create_topic("failing", lease_ms=2000)
        self.dedup.create_topic("outage")
        self.proxy.cut()
        claim = post(
            self.dedup, "topics/orders/claims", group="billing", key="held", lease_ms=3_600_000
        )
        self.foreign_claim = claim["claim_token"]

        source = str(Path(__file__).with_name("Probe.java"))
        self.probe = self.java("probe", source, self.name_server, self.dedup.url, *OBSERVED)
        self.orders = self.consumer("orders", self.dedup.url)
        self.outage = self.consumer("outage", self.proxy.url)
        self.refunds = self.consumer("refunds", self.dedup.url)

    def java(self, name: str, *arguments: str) -> JavaProcess:
        process = JavaProcess(
            [*JAVA_OPTIONS, "-cp", JAR, *arguments], self.directory / f"{name}.log"
        )
        return self.stack.enter_context(process)

    def consumer(self, topic: str, url: str) -> JavaProcess:
        return self.java(topic, "example.OrderConsumer", self.name_server, topic, url)

    def resend(self) -> None:
        wait_for(self.orders, "charged resent: 1")
        arguments = [self.name_server, "orders", "resent", "1"]
        producer = self.java("producer", "example.OrderProducer", *arguments)
        assert producer.wait(240) == 0, producer.output()

        def was_skipped() -> bool:
            metrics = self.dedup.api.request("GET", "/metrics")[1]
            labels = ('topic="orders"', 'verdict="duplicate"')
            return any(all(label in line for label in labels) for line in metrics.splitlines())

        wait_until(was_skipped, what="the verdict duplicate")
        assert lines(self.orders, "charged") == ["charged resent: 1"]
        passed("a resend is skipped")

    def poison(self) -> None:
        wait_for(self.probe, "%DLQ%orders-billing poison web t1 many")
        wait_for(self.probe, "%DLQ%orders-billing null web t1 3")
        passed("poison and keyless messages are dead-lettered with their key, tag and properties")

    def stop(self) -> None:
        assert self.refunds.wait(240) == 1
        output = self.refunds.output()
        assert "stopping at doubtful: topic-not-found" in output, output
        self.dedup.create_topic("refunds", on_failure="hold")
        post(self.dedup, "topics/refunds/claims", group="billing", key="doubtful", lease_ms=1000)
        self.refunds.start()
        wait_for(self.refunds, "postponed doubtful: in_doubt")
        passed("a configuration error stops the consumer, and its message is delivered again")

    def failures(self) -> None:
        for key in ("throws", "times-out"):
            wait_for(self.probe, f"%DLQ%failing-billing {key} web t1 4")
            runs = {f"ran {key} {retry}" for retry in range(3)}
            assert set(lines(self.probe, f"ran {key}")) == runs, self.probe.output()
        passed("each failure of the handler uses one retry")

    def control(self) -> None:
        wait_for(self.orders, "waiting for held: in_progress")
        wait_for(self.probe, "%DLQ%control-billing held")
        wait_until(lambda: len(lines(self.probe, "%RETRY%control")) == 16, what="16 retries")
        passed("control: a consumer that returns held messages dead-letters them unprocessed")

    def expired_lease(self) -> None:
        assert not lines(self.orders, "charged held")
        post(self.dedup, "claims/extend", claim_token=self.foreign_claim, lease_ms=1000)
        wait_for(self.orders, "charged held: 2")
        passed("a message outwaits a foreign claim, and runs when the lease expires")

    def end_of_outage(self) -> None:
        wait_for(self.outage, "waiting for during-outage: no-reply")
        self.proxy.restore()
        wait_for(self.outage, "charged during-outage: 5")
        passed("a message outwaits an outage")

    def resolved_key(self) -> None:
        copy = "%RETRY%refunds-billing doubtful web t1 6"
        wait_until(
            lambda: len(lines(self.probe, copy)) > 17, what="more postponements than retries"
        )
        self.refunds.stop()
        assert not lines(self.refunds, "charged")
        key = {"key": "doubtful", "group": "billing"}
        fence = post(self.dedup, "topics/refunds/records/lookup", **key)["home"]["record"]["fence"]
        resolution = key | {"as": "retry", "fence": fence, "reason": "never charged"}
        post(self.dedup, "topics/refunds/records/resolve", **resolution)
        self.refunds.start()
        wait_for(self.refunds, "charged doubtful: 6")
        passed("an in-doubt message is postponed, survives SIGTERM, and runs once it is resolved")

    def totals(self) -> None:
        assert lines(self.orders, "charged") == ["charged held: 2", "charged resent: 1"]
        for topic in ("orders", "outage"):
            assert not lines(self.probe, f"%RETRY%{topic}"), self.probe.output()
        for topic, dead_letters in {"orders": 2, "outage": 0, "refunds": 0}.items():
            assert len(lines(self.probe, f"%DLQ%{topic}")) == dead_letters, self.probe.output()
        passed("no wait, stop or poison message used a retry")


def main() -> None:
    if not JAR.is_file():
        raise SystemExit(f"{JAR} does not exist; run `mvn -f tests/clients/jvm/pom.xml package`")
    with ExitStack() as stack:
        scenarios = Scenarios(stack)
        scenarios.resend()
        scenarios.poison()
        scenarios.stop()
        scenarios.failures()
        scenarios.control()
        scenarios.expired_lease()
        scenarios.end_of_outage()
        scenarios.resolved_key()
        scenarios.totals()


if __name__ == "__main__":
    main()
