"""Actions on held keys. The operator runs each command twice, and no key may run unconfirmed."""

from advice import insist
from held_topic import APPLIED, FAILURE, SUCCESS, WINDOW_MS, HeldTopic, require
from resharding import finish_move, plan_move
from world import World


def lines(keys: list[str], text: str) -> list[str]:
    return [f"{key}: {text}" for key in keys]


def expect_none_held(topic: HeldTopic) -> None:
    require("in_doubt" not in topic.list_held(), f"{topic.name} still lists a held key")


def resolve_listed(world: World) -> None:
    """Pipes `claims list` to `keys resolve`, and again once the keys have run and failed anew."""
    topic = HeldTopic.create(world)
    held, running = topic.add_keys("in_doubt"), topic.add_keys("in_progress")
    listed, retry = topic.list_held(), topic.keys_command("resolve", "--as retry --file -")
    topic.dedup_twice(f"{retry} --dry-run", SUCCESS, *lines(held, "would be"), stdin=listed)
    topic.expect(held, "in_doubt")
    topic.dedup(retry, SUCCESS, *lines(held, "resolved (in_doubt)"), stdin=listed)
    for key in held:
        topic.run_handler(key, "in_doubt")
    topic.dedup(retry, SUCCESS, *lines(held, "already resolved"), stdin=listed)
    succeed = topic.keys_command("resolve", "--as succeeded --file -")
    topic.dedup_twice(succeed, FAILURE, *lines(held, "failed: a later attempt"), stdin=listed)
    topic.expect(held, "in_doubt")

    # Without --state, the list includes the running claims.
    listed = topic.dedup(f"claims list --topic {topic.name}", SUCCESS)
    active = lines(running, "failed: its lease is active")
    topic.dedup(succeed, FAILURE, *lines(held, "resolved (in_doubt)"), *active, stdin=listed)
    topic.dedup(succeed, FAILURE, *lines(held, "already resolved"), *active, stdin=listed)
    topic.expect(held, "duplicate")
    topic.expect(running, "in_progress")
    expect_none_held(topic)


def forget_listed(world: World) -> None:
    """`keys forget --file` changes nothing while one of its keys is unfinished."""
    topic = HeldTopic.create(world)
    done, forced = topic.add_keys("done"), topic.add_keys("in_doubt")
    finished = topic.keys_command("forget", f"--file {topic.write('done.txt', done)}")
    mixed = topic.keys_command("forget", f"--file {topic.write('mixed.txt', done + forced)}")
    refused = [*lines(forced, "failed"), "nothing was changed"]
    topic.dedup_twice(f"{mixed} --dry-run", FAILURE, *lines(done, "would be forgotten"), *refused)
    topic.dedup_twice(mixed, FAILURE, *refused)
    topic.dedup_twice(f"{finished} --dry-run", SUCCESS, *lines(done, "would be forgotten"))
    topic.expect(done, "duplicate")

    topic.dedup(finished, APPLIED, *lines(done, "forgotten"))
    topic.dedup(finished, FAILURE, "none of the keys has a record")
    # A file of plain keys names no attempts.
    topic.dedup_twice(f"{mixed} --force", FAILURE, "--fence", *refused)
    topic.expect(forced, "in_doubt")
    for key in forced:
        command = topic.keys_command("forget", f"--force --fence {topic.claim(key)['fence']} {key}")
        topic.dedup(command, APPLIED, f"{key}: forgotten")
        topic.dedup(command, APPLIED, f"{key}: already forgotten")
    topic.expect(done + forced, "first")

    # The replay has begun, so a late repetition would let its keys run twice.
    topic.dedup(finished, FAILURE, *lines(done, "failed"), "nothing was changed")
    topic.expect(done, "in_progress")


def forget_all_held(world: World) -> None:
    topic = HeldTopic.create(world)
    done, held, running = map(topic.add_keys, ["done", "in_doubt", "in_progress"])
    command, total = topic.keys_command("forget-all"), len(held + running)
    counts = f"{len(running)} in progress, {len(held)} in doubt, 0 exhausted"
    advice, confirmed = f"pass --free-unfinished {total}", f"{command} --free-unfinished {total}"
    topic.dedup_twice(command, FAILURE, advice)
    topic.dedup_twice(f"{command} --free-unfinished {total - 1}", FAILURE, advice)
    topic.dedup_twice(f"{command} --dry-run", FAILURE, counts, advice)
    topic.dedup_twice(f"{confirmed} --dry-run", SUCCESS, counts)
    for keys, verdict in (done, "duplicate"), (held, "in_doubt"), (running, "in_progress"):
        topic.expect(keys, verdict)

    topic.dedup(confirmed, APPLIED, "all keys forgotten (generation 1", f"freed: {counts}")
    repeated = topic.dedup(confirmed, APPLIED, "all keys forgotten (generation 2")
    require("freed" not in repeated, "the second forget-all has freed claims")
    topic.expect(done + held + running, "first")
    # The earlier number does not cover the claims of the replay.
    topic.dedup(confirmed, FAILURE, f"pass --free-unfinished {total + len(done)}")
    topic.expect(done + held + running, "in_progress")


def apply_retry_policy(world: World) -> None:
    """`topics apply` frees held keys only if the file and an option both say so."""
    topic = HeldTopic.create(world)
    held = topic.add_keys("in_doubt")

    def apply(name: str, *settings: str) -> str:
        table = [f"[topics.{topic.name}]", f"window_ms = {WINDOW_MS}", *settings]
        return f"topics apply {topic.write(f'topics-{name}.toml', table)}"

    retry, advice = apply("retry", 'on_failure = "retry"'), f"--free-unfinished {len(held)}"
    refusals = [
        (apply("omitted"), "hold-omitted"),
        (retry, f"pass {advice}"),
    ]
    for command, text in refusals:
        topic.dedup_twice(f"{command} --dry-run", FAILURE, text)
        topic.dedup_twice(command, FAILURE, text)
    changes = ["on_failure: hold -> retry", f"freed: 0 in progress, {len(held)} in doubt"]
    topic.dedup_twice(f"{retry} {advice} --dry-run", SUCCESS, "would be updated", *changes)
    topic.expect(held, "in_doubt")

    topic.dedup(f"{retry} {advice}", APPLIED, "updated, version 2", *changes)
    topic.dedup(f"{retry} {advice}", APPLIED, "unchanged, version 2")
    topic.expect(held, "first")


def import_held(world: World) -> None:
    """A cold import leaves a held key alone, so the key runs once it is resolved as retry."""
    # A home refuses imports during a move.
    finish_move(world)
    topic = HeldTopic.create(world)
    held, imported = topic.add_keys("in_doubt"), topic.unused_keys()
    for home in dict.fromkeys(map(world.oracle.owner, held)):
        keys = [key for key in held + imported if world.oracle.owner(key) == home]
        file = topic.write(f"{topic.name}-{home}.txt", keys)
        for _ in range(2):
            insist(world, f"import --home {home} --topic {topic.name} --into cold {file}")
    topic.expect(imported, "duplicate")
    topic.expect(held, "in_doubt")

    listed, retry = topic.list_held(), topic.keys_command("resolve", "--as retry --file -")
    topic.dedup(retry, SUCCESS, *lines(held, "resolved (in_doubt)"), stdin=listed)
    topic.expect(held, "first")
    topic.dedup(retry, SUCCESS, *lines(held, "already resolved"), stdin=listed)
    topic.expect(held, "in_progress")


def reshard_held(world: World) -> None:
    """Without its text, a key's shard is unknown, so `dedup reshard` copies it to each of them."""
    topic = HeldTopic.create(world, keep_key="never")
    single, batch, listed_only = (
        topic.add_keys("in_doubt") + topic.add_keys("in_doubt") for _ in range(3)
    )
    plan_move(world)
    assert world.move
    command = f"reshard --prefix {world.move.prefix}"
    finish_move(world)
    insist(world, command)
    topic.expect(single + batch + listed_only, "in_doubt")

    for key in single:
        resolve = topic.keys_command("resolve", f"--as succeeded {key}")
        topic.dedup(resolve, SUCCESS, f"{key}: resolved attempt 1")
        topic.dedup(resolve, FAILURE, "this key is completed")
    resolve = topic.keys_command("resolve", f"--file {topic.write('held.txt', batch)} --as")
    topic.dedup_twice(f"{resolve} retry", FAILURE, *lines(batch, "failed: it names no attempt"))
    topic.dedup(f"{resolve} succeeded", SUCCESS, *lines(batch, "resolved (in_doubt)"))
    topic.dedup(f"{resolve} succeeded", SUCCESS, *lines(batch, "not held (done)"))

    listed = topic.list_held()
    header, *rows = (line.split() for line in listed.splitlines())
    records = sorted({row[header.index("RECORD")] for row in rows})
    require(len(records) == len(listed_only), "the list must have exactly the unresolved keys")
    resolve = topic.keys_command("resolve", "--as retry --file -")
    topic.dedup(resolve, SUCCESS, *lines(records, "resolved (in_doubt)"), stdin=listed)
    topic.dedup(resolve, SUCCESS, *lines(records, "already resolved"), stdin=listed)
    expect_none_held(topic)
    topic.expect(single + batch, "duplicate")
    topic.expect(listed_only, "first")
