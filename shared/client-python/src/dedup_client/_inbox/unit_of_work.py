"""Runs the handlers of one claim request in one transaction, together with their inbox rows."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from .. import _celery
from .._outcomes import ON_FAILURE_APPLIES, Run, Transaction, UnflushedResult, must_propagate
from .._transactions.guard import MISCONFIGURED, Guard, refuse_write
from .._transactions.writes import Writes
from ..call_errors import ConfigurationError
from ..errors import DedupError, Problem, describe
from ..once import Released, Unsettled, log
from .admission import Admission, encode_result
from .database import Database, Rollback
from .keys import Receipt, needs_confirmation
from .sql_errors import is_aborted_transaction
from .table import Row, Table, misconfigured

_ROLLED_BACK = (
    "an inbox handler returned although its transaction was rolled back or closed; "
    "let database errors propagate, or catch them outside a savepoint (atomic() or begin_nested())"
)


class UnitOfWork:
    def __init__(
        self,
        database: Database,
        runs: Sequence[Run],
        call: Callable[[Run, Any, Writes], None],
        on_callers_commit: Callable[[dict[Run, Row | None]], None],
    ) -> None:
        self._database, self._runs, self._call, self._on_callers_commit = database, runs, call, on_callers_commit
        self._table = Table(database, database.source.dialect, in_callers_block=database.in_callers_block())

    def run(self, admission: Admission, startable: Iterable[tuple[Run, Any]]) -> bool:
        """Leaves each run with its outcome, and returns whether the database rejected the commit, which alone completes a run."""
        rows, is_nested, was_rejected = None, self._database.in_transaction(), False
        try:
            with suppress(Rollback), self._database.transaction() as transaction:
                rows = admission.admit(self._table)
                for run, message in startable:
                    if run in rows or not run.work.grant.enforced:
                        self._handle(run, rows.get(run), message, transaction)
                        if run.hit_soft_time_limit:
                            break
                if not any(run.completion for run in self._runs):
                    raise Rollback
                self._database.last_before_commit(partial(self._prepare_commit, rows, admission.proofs, transaction))
        except Exception as error:
            # Commit hooks raise after the commit.
            if must_propagate(error) or any(run.transaction and run.transaction.has_committed for run in self._runs):
                raise
            if rows is None:
                self._refuse(error, is_nested)
            else:
                # Running the messages again would hide that a session's earlier changes are lost too.
                was_rejected = not is_nested and any(run.transaction for run in self._runs)
                _undo([run for run in self._runs if run.completion], error)
        return was_rejected

    def _handle(self, run: Run, row: Row | None, message: object, transaction: Transaction) -> None:
        if len(self._runs) == 1:
            self._call_guarded(run, row, message, transaction)
            return
        with suppress(Rollback), self._database.atomic():
            self._call_guarded(run, row, message, transaction)
        if not transaction.is_intact():
            raise RuntimeError("another message of the batch rolled back their transaction")

    def _call_guarded(self, run: Run, row: Row | None, message: object, transaction: Transaction) -> None:
        """Raises `Rollback` unless the handler succeeded."""
        with Guard(*self._database.handles()).applied() as guard:
            self._call(run, message, writes := Writes())
            if run.completion and not guard.violation:
                try:
                    if not transaction.is_intact():
                        raise misconfigured(_ROLLED_BACK)
                    for session in writes.changed_sessions():
                        refuse_write(session)
                    self._apply(run, row, flush=not self._database.has_before_commit_listeners())
                except Exception as error:
                    _undo([run], misconfigured(_ROLLED_BACK) if is_aborted_transaction(error) else error)
        # The handler may have caught the guard's exception.
        if guard.violation:
            _undo([run], guard.violation)
        if not run.completion:
            raise Rollback

    def _apply(self, run: Run, row: Row | None, *, flush: bool) -> None:
        """The flush makes an invalid change fail its own handler instead of the commit."""
        if flush:
            self._database.flush()
            if unflushed := _unflushed_result(run):
                run.amend_completion(result=unflushed.store())
        # The row is gone after a rollback by the database, or on the driver's own connection.
        if row and run.completion and not self._table.mark_applied(row, encode_result(run.completion.result)):
            raise misconfigured(_ROLLED_BACK)

    def _prepare_commit(self, rows: dict[Run, Row], proofs: dict[Run, Row], transaction: Transaction) -> None:
        finished = [run for run in self._runs if run.completion]
        for run in filter(_unflushed_result, finished):
            with Guard(*self._database.handles()).applied():
                self._apply(run, rows.get(run), flush=True)
        self._table.delete([row.key_id for run, row in rows.items() if not run.completion])
        applied = proofs | rows
        stable = {run: row for run, row in applied.items() if row.is_stable}
        # Read in every transaction, because a connection may switch between schemas.
        table_id = self._table.identity().attempt_id if stable else 0
        for run in finished:
            run.amend_completion(inbox_receipt=Receipt(table_id, stable[run].kept_until_ms).write() if run in stable else None)
            if (row := stable.get(run)) and needs_confirmation(row, run.work.grant):
                run.amend_completion(_on_recorded=partial(self._database.source.state.completed.append, (row.key_id, row.attempt_id)))
            run.transaction = transaction
        if transaction.is_callers:
            self._on_callers_commit({run: applied.get(run) for run in finished})

    def _refuse(self, error: Exception, is_nested: bool) -> None:
        if not isinstance(error, DedupError):
            # Later calls then fail before they claim, so an outage does not use up the topic's attempts.
            self._database.source.state.is_checked = False
        refusal = refusal_for(error, is_nested)
        for run in self._runs:
            run.undo(refusal)


def refusal_for(error: Exception, is_nested: bool) -> Unsettled:
    """The result for messages whose handlers could not start. Raises a database error that may have ended the caller's transaction."""
    if isinstance(error, DedupError):
        return Unsettled(error.problem, ran=False)
    if isinstance(error, ConfigurationError):
        return Unsettled(_problem(error), ran=False)
    if is_nested or _celery.is_soft_time_limit(error):
        raise error
    log.warning("cannot write to the table dedup_inbox", exc_info=error)
    return Unsettled(Problem(code="inbox-unavailable", status=503, detail=describe(error.__cause__ or error), applied="no"), ran=False)


def _unflushed_result(run: Run) -> UnflushedResult | None:
    result = run.completion.result if run.completion else None
    return result if isinstance(result, UnflushedResult) else None


def _undo(runs: Sequence[Run], error: Exception) -> None:
    """Releasing is safe even if a commit's outcome is unknown, because the next attempt looks for the row."""
    if runs:
        log.warning("a handler's transaction failed; %s", ON_FAILURE_APPLIES, exc_info=error)
    for run in runs:
        is_misuse = isinstance(error, ConfigurationError)
        run.undo(Unsettled(_problem(error), ran=True, error=error) if is_misuse else Released(error, run.work.grant))


def _problem(error: Exception) -> Problem:
    return Problem(code=MISCONFIGURED, status=400, detail=str(error), applied="no")
