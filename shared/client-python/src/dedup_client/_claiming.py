"""Claims the keys of `process_once` and `process_batch`, and withdraws the claims if the caller is interrupted."""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from itertools import chain, islice
from typing import Any, TypeAlias, cast
from uuid import UUID

from . import _calls as calls
from . import _endings, _transactions, _withdrawals
from ._attempts import NoReply, Reply, Send, Settings, Sleep, Steps
from ._groups import claim_in_group, require_group
from ._outage import FAIL_FAST
from ._outcomes import Ended, Run, record
from ._owner import default_owner
from ._renewal import TICK_S, Sender, confirm, full_backlog, has_own_work, identity, own_work, unrecorded_completion
from ._transactions.refusals import repeat as repeat_refusal
from ._validation import find_unusable
from ._verifying import Verifier, VerifyingRun, as_hold
from .broker import Advice
from .decisions import ClaimDecision, Duplicate, Grant, InDoubt, InProgress, Refusal
from .errors import DedupError, Problem, describe
from .once import RELEASE_S_MAX, Done, Failed, Processed, Released, Unsettled, Work, log
from .questions import Claim, Complete, NaiveTime, as_question

MessageKey: TypeAlias = Claim | str | int | UUID | bytes
type _Keyed[M] = tuple[M, Claim | Unsettled]

_BEHIND_A_RETRY = Unsettled(Problem(code="not-started", detail="an earlier message must be retried first", applied="no"), ran=False)


class Claiming:
    """The claims of one call. `runs` has an entry for each granted key."""

    fixes: str | None = None
    """Replaces the advice for an open transaction."""
    stores_none = True

    def __init__(self, settings: Settings, topic: str, verifier: Verifier | None) -> None:
        self._settings, self._topic, self._verifier = settings, topic, verifier
        self._claims: dict[int, Claim] = {}
        self._unanswered: dict[int, dict[str, Any]] = {}
        self._client: Sender | None = None
        self.runs: list[Run] = []
        self.commit_was_rejected = False
        """Set if the runs shared a transaction, whose commit failed."""

    @contextmanager
    def using(self, client: Sender) -> Iterator[None]:
        """Encloses `claim` and `withdraw`. The client withdraws in the background what they leave without a verdict."""
        self._client = client
        try:
            yield
        finally:
            for n, request in self._unanswered.items():
                # A caller with its own request id recovers the grant by repeating the call.
                if self._claims[n].request_id is None:
                    # A batch allows none of these. A verification that is left open only expires, which loses nothing.
                    for name in "wait_ms", "verify", "verify_after_ms":
                        request.pop(name, None)
                    _withdrawals.start(_withdrawals.Withdrawal(client, self._topic, self._claims[n], request))
            self._unanswered = {}

    def claim(self) -> Steps[None]:
        raise NotImplementedError

    def refuse_open_transaction(self) -> None:
        if claims := [claim for claim in self._claims.values() if claim.join_transaction]:
            _transactions.refuse_open_transaction(fixes=self.fixes)
        else:
            _transactions.install()
        for claim in claims:
            repeat_refusal(identity(self._settings, self._topic, claim))

    def skip(self, results: Mapping[int, Refusal | Unsettled]) -> None:
        """Gives these keys their results instead of claiming them."""
        raise NotImplementedError

    def refusals(self) -> dict[int, Refusal]:
        """Returns, by index, the verdicts of the claims that were not granted."""
        raise NotImplementedError

    def overrule(self, entries: Mapping[int, Run | Refusal | Unsettled]) -> None:
        """Replaces some of those verdicts."""
        raise NotImplementedError

    def new_run(self, work: Work) -> Run:
        return Run(work, self._topic, store_none=self.stores_none)

    def _admit(self, decision: ClaimDecision, claim: Claim, sent: float | None = None) -> Run | Refusal:
        """Adds a run if the decision has a lease."""
        if isinstance(decision, Grant):
            run = self.new_run(Work(decision, claim, sent))
        elif self._verifier is None or not isinstance(decision, InDoubt):
            return decision
        elif not decision.raw.get("claim_token"):
            return as_hold(decision)
        else:
            work = Work(Grant.read(decision.raw), claim, sent)
            run = VerifyingRun(work, self._topic, self._verifier, as_hold(decision), store_none=self.stores_none)
        self.runs.append(run)
        return run

    def _request(self, claim: Claim) -> dict[str, Any]:
        return claim.write() | self._verifier.write() if self._verifier else claim.write()

    def startable(self) -> Iterator[tuple[Run, Any]]:
        """Yields each run and its message. The runs that it omits are released."""
        return ((run, None) for run in self.runs)

    def withdraw(self, *, is_exiting: bool = True) -> Steps[None]:
        """Releases the keys before any handler has run. Repeating an unanswered request is the only way to learn its claim token."""
        # A Celery task has little time between its soft and hard limits, and its process can finish this in the background.
        deadline_s = FAIL_FAST.known_outage_s if self._settings.fast_deadlines and not is_exiting else RELEASE_S_MAX
        answers = yield from self._claim_all(self._unanswered, deadline_s)
        for n, answer in answers.items():
            if not isinstance(answer, Problem):
                self._admit(answer, self._claims[n])
        self._unanswered = {n: self._unanswered[n] for n, answer in answers.items() if isinstance(answer, Problem)}
        yield from self._release_unstarted()

    def _release_unstarted(self) -> Steps[list[Ended]]:
        for run in self.runs:
            run.prepare(self._client)
        return (yield from record(self._settings, self.runs))

    def _keep_back(self) -> Steps[dict[int, Refusal | Problem]]:
        """Returns, by index, the keys that this process still has. After an outage, a claim would take over their expired leases."""
        if not (has_own_work() or _withdrawals.has_pending()):
            return {}
        unsettled = yield from self._complete_earlier()
        unsettled |= yield from self._withdraw_earlier({n: claim for n, claim in self._claims.items() if n not in unsettled})
        overdue = {n: verdict for n, claim in self._claims.items() if (verdict := self._overdue_verdict(claim))}
        return {**overdue, **unsettled}

    def _overdue_verdict(self, claim: Claim) -> InProgress | None:
        """Returns the verdict for a duplicate of this process's own work, if less than half of its lease is left."""
        work, now = own_work(self._settings, self._topic, claim), time.monotonic()
        if not work or work._expires - now >= work._lease_s / 2:
            return None
        grant, first = work.grant, work._claim
        # A topic that only observes runs every duplicate, and the service judges another fingerprint.
        if not grant.enforced or (first.fingerprint is not None and claim.fingerprint not in (None, first.fingerprint)):
            return None
        members = {name: grant.raw.get(name) for name in ("key", "fence", "attempt", "first_seen_at", "expires_at", "certainty")}
        left_ms = max(int((work._expires - now) * 1000), 0)
        return InProgress.read({**members, "verdict": "in_progress", "owner": first.owner or default_owner(), "lease_ms_left": left_ms})

    def _complete_earlier(self) -> Steps[dict[int, Problem]]:
        """Sends this process's unrecorded completions of these keys. Returns the problems of those that are still unrecorded."""
        if backlog := full_backlog(self._settings):
            return dict.fromkeys(self._claims, backlog)
        renewals = {n: one for n, claim in self._claims.items() if (one := unrecorded_completion(self._settings, self._topic, claim))}
        endings = [renewal.ending for renewal in renewals.values() if renewal.ending is not None]
        problems = dict(zip(renewals, (yield from _endings.send(self._settings, endings, self._settings.deadline_s)), strict=True))
        for n, problem in problems.items():
            renewals[n].note_attempt(problem)
        return {n: problem for n, problem in problems.items() if problem and _endings.may_pass(problem)}

    def _withdraw_earlier(self, claims: Mapping[int, Claim]) -> Steps[dict[int, Problem]]:
        """The same for this process's claims of these keys that got no verdict. A new claim would find them in progress or in doubt."""
        pending = ((n, one) for n, claim in claims.items() for one in _withdrawals.pending(self._settings, self._topic, claim))
        earlier = [(n, one) for n, one in pending if not one.must_wait()]
        problems = yield from _withdrawals.send(self._settings, [one for _, one in earlier], self._settings.deadline_s, retry_items=True)
        return {n: problem for (n, _), problem in zip(earlier, problems, strict=True) if problem}

    def _claim_all(self, items: Mapping[int, dict[str, Any]], deadline_s: float | None = None) -> Steps[dict[int, ClaimDecision | Problem]]:
        for item in items.values():
            item.pop("wait_ms", None)
        if self._verifier:
            steps = calls.claim_singly(self._settings, self._topic, items.values(), deadline_s)
        else:
            # Retrying the keys of an unreachable region would use up the leases of the others.
            path = calls.topic_path(self._topic, "claims", "batch")
            steps = calls.send_all(self._settings, path, list(items.values()), deadline_s, retry_items=False)
        return calls.read_claims(items, (yield from self._skip_attempts_while_overdue(steps, [self._claims[n] for n in items])))

    def _skip_attempts_while_overdue[T](self, steps: Steps[T], claims: Sequence[Claim]) -> Steps[T]:
        """A lease can become overdue while a batch retries through an outage. Its retries then fail until the renewal succeeds."""
        reply: Reply | NoReply | None = None
        while True:
            try:
                step = steps.send(reply)
            except StopIteration as end:
                return cast(T, end.value)
            if isinstance(step, Send) and any(map(self._overdue_verdict, claims)):
                reply = NoReply(sent=False, why="this process holds one of the keys, and cannot renew its lease")
            else:
                reply = yield step


class Single(Claiming):
    """One key. `refusal` is set if it was not granted."""

    def __init__(self, settings: Settings, topic: str, claim: Claim, verifier: Verifier | None = None) -> None:
        self._claim = claim
        super().__init__(settings.failing_fast(claim._claim_deadlines()), topic, verifier)
        self._claims[0] = claim
        self.refusal: Refusal | Unsettled | None = None
        if problem := self._find_problem():
            self.refusal = Unsettled(problem, ran=False)

    def result(self, recorded: Sequence[Processed[Any]]) -> Processed[Any]:
        """Raises the exception with which the handler signalled success, because its framework waits for it."""
        if self.refusal is not None:
            return self.refusal
        if (signal := self.runs[0].success_signal) is not None:
            raise signal
        return recorded[0]

    def skip(self, results: Mapping[int, Refusal | Unsettled]) -> None:
        self.refusal = self.refusal or results.get(0)

    def refusals(self) -> dict[int, Refusal]:
        return {} if self.refusal is None or isinstance(self.refusal, Unsettled) else {0: self.refusal}

    def overrule(self, entries: Mapping[int, Run | Refusal | Unsettled]) -> None:
        for entry in entries.values():
            self.refusal, self.runs = (None, [entry]) if isinstance(entry, Run) else (entry, [])

    def claim(self) -> Steps[None]:
        if self.refusal is not None:
            return
        # An overdue lease means an outage, for whose end a caller that must fail fast does not wait.
        until = 0 if self._claim._claim_deadlines() else time.monotonic() + (self._claim.wait_ms or 0) / 1000
        while (yield from self._claim_once()) and isinstance(self.refusal, InProgress) and time.monotonic() < until:
            yield Sleep(TICK_S)
            self.refusal, self._claim = None, replace(self._claim, wait_ms=max(int((until - time.monotonic()) * 1000), 0))

    def _claim_once(self) -> Steps[bool]:
        """Returns whether this process kept the claim back. The service has then not waited for `wait_ms`."""
        if kept := (yield from self._keep_back()).get(0):
            self.refusal = Unsettled(kept, ran=False) if isinstance(kept, Problem) else kept
            return True
        sent = time.monotonic()
        try:
            decision, is_kept = yield from self._unless_overdue(self._send())
        except DedupError as error:
            self.refusal, is_kept = Unsettled(error.problem, ran=False), False
            if error.problem.applied == "unknown":
                return False
        else:
            if decision is not None and not isinstance(entry := self._admit(decision, self._claim, sent), Run):
                self.refusal = entry
        self._unanswered = {}
        works = [run.work for run in self.runs]
        if works and not (self._claim._is_wanted() and (yield from confirm(self._settings, works[0], works))):
            [result] = yield from self._release_unstarted()
            assert isinstance(result, Unsettled)
            self.refusal, self.runs = result, []
        return is_kept

    def _unless_overdue(self, steps: Steps[ClaimDecision | None]) -> Steps[tuple[ClaimDecision | None, bool]]:
        """Stops a claim's retries once this process's own lease on the key is overdue. Returns the verdict, and whether that happened."""
        reply = None
        while True:
            try:
                step = steps.send(reply)
            except StopIteration as end:
                return end.value, False
            if verdict := self._overdue_verdict(self._claim):
                return verdict, True
            reply = yield step

    def _find_problem(self) -> Problem | None:
        return find_unusable(self._claim)

    def _send(self) -> Steps[ClaimDecision | None]:
        """Returns None for a verdict that the subclass reports itself."""
        return calls.claim(self._settings, self._topic, self._claim, self._write)

    def _write(self, claim: Claim) -> dict[str, Any]:
        self._unanswered[0] = self._request(claim)
        return self._unanswered[0]


class Batch[M](Claiming):
    """As many messages as fit in one request."""

    stores_none = False

    def __init__(self, settings: Settings, topic: str, messages: Sequence[_Keyed[M]], ordered: bool, verifier: Verifier | None) -> None:
        super().__init__(settings, topic, verifier)
        self._ordered = ordered
        self._messages = messages
        self._items: dict[int, dict[str, Any]] = {}
        self._entries: dict[int, Run | Refusal | Unsettled] = {}
        for n, (_, claim) in enumerate(messages):
            if isinstance(claim, Unsettled):
                self._entries[n] = claim
            else:
                self._claims[n], self._items[n] = claim, self._request(claim)

    def startable(self) -> Iterator[tuple[Run, Any]]:
        own = {(run.work.grant.key, run.work.grant.fence) for run in self.runs}
        for n, (message, _) in enumerate(self._messages):
            entry = self._entries[n]
            if isinstance(entry, Run):
                yield entry, message
            result = entry.outcome.result if isinstance(entry, Run) else entry
            # A repeat of an earlier message in this batch is in progress only until the batch is recorded.
            is_repeat = isinstance(result, InProgress) and (result.key, result.fence) in own
            if self._ordered and _must_wait(result) and not is_repeat:
                return

    def claim(self) -> Steps[None]:
        refusals = yield from calls.earlier_refusals(self._settings, self._topic, self._claims)
        refusals |= yield from self._keep_back()
        for n, refusal in refusals.items():
            self._entries[n] = Unsettled(refusal, ran=False) if isinstance(refusal, Problem) else refusal
        self._unanswered = items = {n: item for n, item in self._items.items() if n not in refusals}
        sent = time.monotonic()
        answers = yield from self._claim_all(items)
        retries = {n: self._request(fallback) for n, fallback in calls.fallbacks(self._claims, answers).items()}
        items.update(retries)
        answers |= yield from self._claim_all(retries)
        # These keys may have been granted. Without a second request they would stay claimed, although no handler ran.
        unknown = {n: items[n] for n, one in answers.items() if isinstance(one, Problem) and one.status and one.applied == "unknown"}
        repeated = yield from self._claim_all(unknown, RELEASE_S_MAX)
        answers |= {n: answer for n, answer in repeated.items() if not isinstance(answer, Problem)}
        for n, answer in answers.items():
            if isinstance(answer, Problem):
                self._entries[n] = Unsettled(answer, ran=False)
            else:
                entry = self._admit(answer, self._claims[n], sent)
                self._entries[n] = entry if isinstance(entry, Run) else self._claims[n]._review(entry)
        self._unanswered = {n: items[n] for n, answer in answers.items() if isinstance(answer, Problem) and answer.applied == "unknown"}

    def skip(self, results: Mapping[int, Refusal | Unsettled]) -> None:
        self._entries.update(results)
        for n in results:
            del self._claims[n], self._items[n]

    def refusals(self) -> dict[int, Refusal]:
        return {n: entry for n in self._claims if not isinstance(entry := self._entries[n], Run | Unsettled)}

    def overrule(self, entries: Mapping[int, Run | Refusal | Unsettled]) -> None:
        self._entries.update(entries)
        self.runs = [entry for _, entry in sorted(self._entries.items()) if isinstance(entry, Run)]

    def joined_runs(self) -> list[tuple[int, Run]]:
        """Returns the runs that joined a transaction, with the indexes of their messages."""
        return [(n, entry) for n, entry in self._entries.items() if isinstance(entry, Run) and entry.is_joined]

    def results(self, recorded: Sequence[Processed[Any]], offset: int) -> list[Processed[Any]]:
        """Returns one result per message, given one per run. `offset` is the number of messages in earlier batches."""
        results: list[Processed[Any]] = []
        of_runs = iter(recorded)
        finished: dict[tuple[str, str | None, str], tuple[int, Complete]] = {}
        groups = {n: claim.group or "default" for n, claim in self._claims.items()}
        for n in range(len(self._messages)):
            entry = self._entries[n]
            if isinstance(entry, Run):
                result, request = next(of_runs), entry.outcome.request
                if isinstance(result, (Done, Failed, Duplicate)) and isinstance(request, Complete):
                    finished[entry.work.grant.key, entry.work.grant.fence, groups[n]] = offset + n, request
            elif isinstance(entry, InProgress) and (first := finished.get((entry.key, entry.fence, groups.get(n, "")))):
                result = _duplicate(entry, *first)
            else:
                # The service's index counts only the items of one request.
                result = entry if isinstance(entry, Unsettled) or entry.of_index is None else replace(entry, of_index=None)
            results.append(result)
        return results


class Poll[M]:
    """The messages of one `process_batch` call, divided into batches."""

    def __init__(
        self,
        settings: Settings,
        topic: str,
        messages: Iterable[M],
        key: Callable[[M], MessageKey],
        group: str | None,
        ordered: bool,
        verifier: Verifier | None,
    ) -> None:
        if not callable(key):
            raise TypeError("key must be a function that returns the key of a message")
        self._settings, self._topic, self._key, self._group, self._ordered = settings, topic, key, group, ordered
        if group is not None:
            require_group("process_batch", group)
        self._remaining = iter(messages)
        self._verifier = verifier
        self._batch_size = 1 if verifier else calls.BATCH_ITEMS_MAX
        self._results: list[Processed[Any]] = []
        self._in_transaction: list[tuple[int, Run]] = []
        self._stopped = False
        self._singly_until = 0
        self._outage_s = 0.0

    def _keyed(self, message: M) -> _Keyed[M]:
        """An unusable key rejects only its message. A missing group raises, before the batch is claimed."""
        try:
            claim = as_question(Claim, _id_as_text(self._key(message)))
            if not isinstance(claim.key, str):
                raise ValueError("the message has no id, or its id is not a string")
            claim.write()
        except Exception as error:
            field = "sent_at" if isinstance(error, NaiveTime) else "key"
            log.warning("a message of the batch has no usable %s", field, exc_info=error)
            problem = Problem(code="invalid-field", status=400, pointer=f"/{field}", applied="no", detail=describe(error))
            return message, Unsettled(problem, ran=False, error=error)
        claim = claim_in_group("process_batch", claim, self._group)
        return message, Unsettled(unusable, ran=False) if (unusable := find_unusable(claim)) else claim

    def choose_batch_size(self) -> Steps[None]:
        """A crash holds, or uses an attempt of, every claimed key. Where that matters, a key is claimed only when its turn comes."""
        first = list(islice(self._remaining, self._batch_size))
        self._remaining = chain(first, self._remaining)
        if len(first) < 2:
            return
        try:
            policy = yield from calls.cached_policy(self._settings, self._topic, min(self._settings.deadline_s, calls.POLICY_WAIT_S))
        except DedupError:
            policy = None
        if policy is None or policy.get("max_attempts") or policy.get("on_failure") == "hold":
            self._batch_size = 1

    def batches(self) -> Iterator[Batch[M]]:
        while not self._stopped and (part := self._take()):
            batch = Batch(self._settings, self._topic, part, self._ordered, self._verifier)
            started, done = time.monotonic(), len(self._results)
            yield batch
            if len(self._results) == done:
                continue
            if all(isinstance(one, Unsettled) and one.problem.may_repeat and not one.ran for one in self._results[-len(part) :]):
                self._outage_s += time.monotonic() - started
            # In an outage, every further batch would wait for its own deadline.
            if self._outage_s > self._settings.deadline_s / 2 or any(run.hit_soft_time_limit for run in batch.runs):
                return

    def _take(self) -> list[_Keyed[M]]:
        """A program may stop in its key function, so that is called only when the message's batch is next."""
        return list(map(self._keyed, islice(self._remaining, 1 if len(self._results) < self._singly_until else self._batch_size)))

    def add(self, batch: Batch[M], recorded: Sequence[Processed[Any]]) -> None:
        if batch.commit_was_rejected and len(batch.runs) > 1:
            # A deferred constraint does not say which message broke it.
            self._remaining = chain([message for message, _ in batch._messages], self._remaining)
            self._singly_until = len(self._results) + len(batch._messages)
            return
        results = batch.results(recorded, len(self._results))
        self._in_transaction += [(len(self._results) + n, run) for n, run in batch.joined_runs()]
        self._results += results
        self._stopped = self._ordered and any(map(_must_wait, results))

    def results(self) -> list[Processed[Any]]:
        # A later handler may have rolled back the work of an earlier batch.
        for n, run in self._in_transaction:
            self._results[n] = run.outcome.result
        if self._ordered:
            first = next((n for n, result in enumerate(self._results) if _must_wait(result)), len(self._results))
            for n in range(first + 1, len(self._results)):
                if not isinstance(self._results[n], (Done, Failed, Released)) and not getattr(self._results[n], "ran", False):
                    self._results[n] = _BEHIND_A_RETRY
        return self._results + [_BEHIND_A_RETRY for _ in self._remaining]


def _must_wait(result: Processed[Any]) -> bool:
    return result.advice in (Advice.HOLD, Advice.STOP)


def _id_as_text(key: MessageKey) -> object:
    if isinstance(key, bytes):
        return key.decode()
    return str(key) if type(key) is int or isinstance(key, UUID) else key


def _duplicate(repeat: InProgress, index: int, completion: Complete) -> Duplicate:
    """The verdict for a repeated key after an earlier message of the same batch has completed it."""
    members = {**repeat.raw, "verdict": "duplicate", "outcome": completion.outcome, "of_index": index}
    return replace(Duplicate.read(members), result=completion.result)
