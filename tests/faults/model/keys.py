"""The model of one key across all homes: records, journals, caches and forgetting."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from itertools import chain, permutations

from testkit import Json

from grants import Grant, must_overlap
from records import BLOCKING_STATES, Record, Request, reconcile, state_for_operator
from report import Subject
from topics import Topic

# Under `eventual`, a claim is released this long after its lease.
ABANDONED_AFTER_MS = 60_000
Options = list[Record | None]
# The topic, the group and the key.
KeyId = tuple[str, str, str]


@dataclass(frozen=True)
class Verifier:
    """A claim that has started a verification, with what its response held."""

    request: Request
    fence: str
    # The fence that operators see meanwhile.
    listed_fence: str
    token: str
    key_id: str
    started_at: int


@dataclass(eq=False, kw_only=True)
class Key(Subject):
    topic: Topic
    group: str
    # By home, each record that it may hold. Responses narrow the options down.
    records: dict[str, Options] = field(default_factory=lambda: defaultdict(lambda: [None]))
    grants: dict[int, Grant] = field(default_factory=dict)
    # Grants that the key's home has not received, in the order in which they will be sent.
    journal: list[Grant] = field(default_factory=list)
    # Completed records of the home that caches may hold, and the regions that may still use them.
    cached: dict[Record, set[str] | None] = field(default_factory=dict)
    # Regions that have sent an open claim to the key's home, and may now defer to it.
    deferring: set[str] = field(default_factory=set)
    # Pairs of grants that must be listed as conflicts.
    overlaps: set[frozenset[Grant]] = field(default_factory=set)
    # What operators have done in the key's home, each with the fence of the record that it ended.
    actions: list[tuple[str, str]] = field(default_factory=list)
    # The same for the records of fallback homes.
    fallback_actions: list[tuple[str, str]] = field(default_factory=list)
    # Each fence that the key's home has shown, with the `first_seen` of the attempt that the home
    # had at that time. There are several if the model was unsure of the record.
    fences: dict[str, set[int]] = field(default_factory=dict)
    verifiers: list[Verifier] = field(default_factory=list)
    # The tokens that verifications and force-releases have invalidated.
    revoked: list[str] = field(default_factory=list)
    # The audit entries of verifications, newest first, by `key_id`, which a forget-all changes.
    audited: dict[str, list[Json]] = field(default_factory=dict)
    last_forgotten_at: int = 0
    # The region of the latest request. The next one probably goes there, too.
    region: str = ""

    def __str__(self) -> str:
        return f"key {self.name} of topic {self.topic.name}, group {self.group}"

    @property
    def id(self) -> KeyId:
        return self.topic.name, self.group, self.name

    def is_live(self, record: Record, now: int) -> bool:
        return record.is_live(self.topic.policy, now)

    def is_live_elsewhere(self, now: int) -> bool:
        others = (options for home, options in self.records.items() if home != self.home)
        return any(self.is_live(record, now) for record in filter(None, chain(*others)))

    def is_unfinished(self, now: int) -> bool:
        """Whether the key is held or exhausted, or could be so after a change of its topic."""
        records = filter(None, chain(*self.records.values()))
        return any(r.state != "done" and self.is_live(r, now) for r in records)

    def store(self, home: str, options: Iterable[Record | None]) -> None:
        self.records[home] = list(dict.fromkeys(options))
        for record in self.records[home]:
            if record and record.state == "done" and home == self.home:
                self.cached.setdefault(record, None)

    def note_fence(self, fence: str | None) -> None:
        """Ties a new fence to the home's current attempt. Seeing it again changes nothing."""
        if fence:
            self.fences.setdefault(fence, self._attempts())

    def has_outlived(self, fence: str) -> bool:
        """Whether the home has another attempt than the one that the fence was seen with."""
        attempts = self._attempts()
        return bool(attempts) and attempts.isdisjoint(self.fences.get(fence, attempts))

    def revoke_tokens(self, record: Record) -> None:
        for grant in (self.grants[owner] for owner in record.owners):
            self.revoked += grant.tokens
            grant.tokens = []

    def add_grant(self, grant: Grant) -> None:
        if grant.decided_in == self.home:
            self.note_fence(grant.fence)
            self._note_overlaps(grant)
        else:
            if grant.record.attempt > 1:
                self._end_lapsed_attempts(grant.decided_in)
            is_eventual = self.topic.policy.consistency == "eventual"
            grant.is_parked = is_eventual and grant.record.state == "in_progress"
            self.journal.append(grant)
        self.grants[grant.first_seen] = grant

    def update_grants(
        self, record: Record, owners: Iterable[int], *, was_held: bool = False
    ) -> None:
        """Records that the owners of a record have completed, released or extended it."""
        for grant in (self.grants[owner] for owner in owners):
            own = grant.record
            changed = replace(
                record,
                first_seen=own.first_seen,
                owners=own.owners,
                may_be_archived=own.may_be_archived,
                may_lack_fingerprint=own.may_lack_fingerprint,
            )
            # Other grants can raise these two in the record. Only `not_started` changes its own.
            if record.released_as != "not_started" or grant.withdrawn_at:
                changed = replace(changed, attempt=own.attempt, expires=own.expires)
            if was_held and record.state != "in_progress" and record.released_as != "not_started":
                changed = replace(changed, expires=record.expires)
            grant.update(changed)
            # A restored expired lease stays parked until it counts as abandoned.
            if grant.is_parked and record.state != "in_progress":
                grant.is_parked = False
                self.journal.remove(grant)
                self.journal.append(grant)

    def in_transit(self, reaches: Callable[[str, str], bool], now: int) -> list[Grant]:
        """Returns the grants that may arrive at the key's home at any moment."""
        is_eventual = self.topic.policy.consistency == "eventual"
        return [
            grant
            for grant in self.journal
            if reaches(grant.decided_in, self.home)
            and not (grant.is_parked and is_eventual and now < grant.lease_end + ABANDONED_AFTER_MS)
        ]

    def deliver(self, grants: list[Grant], now: int) -> Iterator[Record | None]:
        """Delivers grants, and returns the home's record for each possible order of arrival."""
        queues: dict[object, list[Grant]] = defaultdict(list)
        for grant in grants:
            if not grant.forgotten_at:
                queues[grant if grant.is_parked else grant.decided_in].append(grant)
            self._send(grant)
            self._note_overlaps(grant)
            self.journal.remove(grant)
        return (
            option
            for record in self.records[self.home]
            for order in permutations(queues.values())
            for option in self._extended(self._receive(record, chain(*order), now), now)
        )

    def note_arrivals(self, now: int) -> None:
        """Notes the open claims that reconciliation has merged or displaced."""
        owners = {owner for record in self.records[self.home] if record for owner in record.owners}
        for grant in self.grants.values():
            if grant not in self.journal and grant.first_seen not in owners:
                grant.displaced_at = grant.displaced_at or now
        for record in filter(None, self.records[self.home]):
            for grant in (self.grants[owner] for owner in record.owners - {record.first_seen}):
                if grant.record.state == "in_progress":
                    grant.merged_at = grant.merged_at or now

    def forget(self, unreached: set[str], now: int) -> None:
        """`unreached` regions may keep their record until they are connected to the home again."""
        for grant in self.grants.values():
            grant.forgotten_at = grant.forgotten_at or now
        for home, options in self.records.items():
            self.records[home] = [*options, None] if home in unreached else [None]
        self._uncache(self.cached, unreached)
        self.last_forgotten_at = now

    def forget_everywhere(self, unreached: set[str], now: int) -> None:
        """Applies a forget-all, which reaches every home. Only caches can lag behind."""
        self.forget(unreached, now)
        self.records.clear()
        self.actions.clear()
        self.fallback_actions.clear()

    def forget_range(self, times: range, unreached: set[str], now: int) -> bool:
        """Applies a forget job. Returns whether it certainly removes the home's record."""
        for grant in self.grants.values():
            if grant.first_seen in times:
                home = grant.decided_in if grant in self.journal else self.home
                skips = [self._is_skipped(record, times, now) for record in self.records[home]]
                if all(skips):
                    continue
                self.last_forgotten_at = now
                is_warm = grant in self.journal or not grant.record.may_be_archived
                if is_warm and self.is_live(grant.record, now) and not any(skips):
                    grant.forgotten_at = grant.forgotten_at or now
                else:
                    grant.may_be_forgotten = True
        for record in filter(None, chain(*self.records.values())):
            self.grants[record.first_seen].was_skipped |= self._is_skipped(record, times, now)
        is_removed = all(r and self._is_forgotten(r) for r in self.records[self.home])
        self._uncache([r for r in self.cached if self._is_forgotten(r)], unreached)
        for home, options in list(self.records.items()):
            self.store(home, chain(*(self._after_job(home, r, times, now) for r in options)))
        return is_removed

    def reconnect(self) -> None:
        """Every region has now heard of everything that was forgotten."""
        self.cached = {record: None for record, users in self.cached.items() if users is None}
        for home, options in list(self.records.items()):
            kept = [None if r and self._is_forgotten(r) else r for r in options]
            # A forget job may leave an archived or unfinished copy.
            for record in filter(None, options):
                if record.may_be_archived or self.grants[record.first_seen].was_skipped:
                    kept.append(record)
            self.store(home, kept)

    def archive(self, home: str, *, drops_fingerprints: bool) -> None:
        def archived(record: Record) -> Record:
            is_done = record.state == "done"
            return record.archived(drops_fingerprint=drops_fingerprints) if is_done else record

        for record in filter(None, self.records[home]):
            grant = self.grants[record.first_seen]
            if record.state == "done" and (home == self.home or grant in self.journal):
                grant.record = grant.record.archived(drops_fingerprint=drops_fingerprints)
        self.store(home, (record and archived(record) for record in self.records[home]))

    def _attempts(self) -> set[int]:
        return {record.first_seen for record in self.records[self.home] if record}

    def _end_lapsed_attempts(self, region: str) -> None:
        for grant in list(self.journal):
            if grant.decided_in == region and grant.record.state == "in_progress":
                self.update_grants(replace(grant.record, state="released"), [grant.first_seen])

    def _is_skipped(self, record: Record | None, times: range, now: int) -> bool:
        """Whether a forget job counts the record as unfinished, and leaves the key alone."""
        is_blocking = state_for_operator(record, self.topic.policy, now) in BLOCKING_STATES
        return record is not None and record.first_seen in times and is_blocking

    def _is_forgotten(self, record: Record) -> bool:
        return self.grants[record.first_seen].forgotten_at is not None

    def _uncache(self, records: Iterable[Record], unreached: set[str]) -> None:
        for record in records:
            users = self.cached[record]
            self.cached[record] = unreached if users is None else users & unreached

    def _note_overlaps(self, grant: Grant) -> None:
        for other in self.grants.values():
            is_same_request = other.request == grant.request
            is_known = other not in self.journal and not is_same_request
            is_certain = not (grant.may_be_forgotten or other.may_be_forgotten)
            if is_known and is_certain and must_overlap(grant, other, self.topic):
                self.overlaps.add(frozenset([grant, other]))

    def _send(self, grant: Grant) -> None:
        """Updates the region that made a grant when the grant leaves for the key's home."""
        is_eventual = self.topic.policy.consistency == "eventual"
        if grant.is_parked and is_eventual:
            # Its owner has abandoned it.
            grant.record = replace(grant.record, state="released")
        grant.is_parked = False
        if grant.record.state == "in_progress":
            self.deferring.add(grant.decided_in)
        kept: Options = []
        for record in self.records[grant.decided_in]:
            if not record or record.first_seen != grant.first_seen:
                kept.append(record)
            elif grant.record.state == "in_progress":
                kept.append(None)
            else:
                kept.append(replace(record, state=grant.record.state))
                # Only `eventual` promises that a region remembers what it has sent.
                kept += [] if is_eventual else [None]
        self.store(grant.decided_in, kept)

    def _receive(self, record: Record | None, grants: Iterable[Grant], now: int) -> Record | None:
        merged = []
        for grant in grants:
            before, record = record, reconcile(record, grant.record, self.topic.policy, now)
            if before and record and self._is_twin(before, grant):
                record = replace(record, owners=before.owners | grant.record.owners)
                # A twin is the same attempt, and not the one before.
                if record.first_seen == grant.first_seen and self.is_live(before, now):
                    record = replace(record, replaced=grant.record.replaced or before.replaced)
                if record.state == "in_progress":
                    if self.is_live(before, now):
                        record = replace(record, ends=max(before.ends, grant.record.ends))
                    merged.append(grant)
        # A lookup cannot show a merge whose record a later arrival has replaced.
        for grant in merged:
            if record and grant.first_seen not in record.owners:
                grant.merged_at = grant.merged_at or now
        return record

    def _extended(self, record: Record | None, now: int) -> Options:
        """Extends the home's record until no grant of the key excludes other requests."""
        if record is None:
            return [None]
        known = [g for g in self.grants.values() if not g.forgotten_at and g not in self.journal]
        certain = [g.certainly_excludes_until(self.topic) for g in known if not g.may_be_forgotten]
        least = max(certain, default=0)
        ends = max(record.expires, record.ends, now)
        possible = {g.excludes_until(holds=holds) for g in known for holds in (False, True)}
        longer = [replace(record, expires=end) for end in possible if end >= max(least, ends + 1)]
        return [*([record] if least <= ends else []), *longer]

    def _is_twin(self, record: Record, arriving: Grant) -> bool:
        """Returns whether one request was granted in two homes, so that both tokens are valid."""
        current = self.grants[record.first_seen]
        return (
            record.request == arriving.request
            and all(self.grants[owner].decided_in != arriving.decided_in for owner in record.owners)
            and "released" not in (record.state, arriving.record.state)
            and not (record.released_as or arriving.record.released_as)
            and must_overlap(current, arriving, self.topic)
        )

    def _after_job(self, home: str, record: Record | None, times: range, now: int) -> Options:
        if record is None or not self.is_live(record, now) or self._is_skipped(record, times, now):
            return [record]
        survivors = [
            grant
            for grant in self.grants.values()
            if not grant.forgotten_at
            and grant.first_seen not in times
            and (grant not in self.journal if home == self.home else grant.decided_in == home)
        ]

        def with_windows(record: Record) -> Options:
            """Only surviving grants extend the window of the home's record."""
            if home != self.home:
                return [record]
            own = self.grants[record.first_seen].record.expires
            return self._extended(replace(record, expires=own), now)

        options: Options = [record] if record.may_be_archived else []
        if record.first_seen not in times:
            # A job that finds no grant of the key in its range changes nothing.
            is_affected = any(first_seen in times for first_seen in self.grants)
            return [*options, *with_windows(record)] if is_affected else [record]
        # A released or lapsed grant need not come back.
        active = [g for g in survivors if now < g.certainly_excludes_until(self.topic)]
        if home == self.home and any(grant.first_seen not in record.owners for grant in active):
            survivors = [grant for grant in active if grant.record.state == "done"] or active
        else:
            options.append(None)
        # An open record may have taken on the attempt count of another grant.
        attempts = {grant.record.attempt for grant in self.grants.values()}
        # A grant that lost a conflict comes back without its result.
        return options + [
            option
            for grant in survivors
            for attempt in attempts
            if attempt >= grant.record.attempt
            for result in dict.fromkeys([grant.record.result, None])
            for option in with_windows(replace(grant.record, attempt=attempt, result=result))
        ]
