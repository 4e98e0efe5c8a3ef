"""Inbox mode leaves a SQLAlchemy session, its rows and its snapshot as a hand-written table would."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from inbox_fixtures import Consumer, Database, on_mysql, on_postgres, on_servers, wait_for_pruning
from sqlalchemy import Engine, ForeignKey, Select, String, create_engine, text
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, close_all_sessions, mapped_column, relationship

from dedup_client import INBOX, Rejected, ResultUnavailable


class Base(DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "accounts"
    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int] = mapped_column(default=0)
    state: Mapped[str] = mapped_column(String(10), server_default="new")
    cards: Mapped[list[Card]] = relationship()


class Card(Base):
    __tablename__ = "cards"
    id: Mapped[int] = mapped_column(primary_key=True)
    account_id: Mapped[int] = mapped_column(ForeignKey("accounts.id"))


@pytest.fixture
def bank(empty_database):
    empty_database.create_tables()
    Base.metadata.create_all(empty_database.engine)
    empty_database.query("INSERT INTO accounts (balance) VALUES (0)")
    return empty_database


@pytest.fixture
def engine(bank):
    yield (engine := create_engine(bank.url))
    close_all_sessions()
    wait_for_pruning()
    engine.dispose()


@pytest.fixture
def credit(consumer):
    @consumer.decorate(INBOX)
    def credit(session, name):
        account = session.query(Account).with_for_update().one()
        assert account.cards == []
        account.balance += 10
        return account

    return credit


@on_servers
def test_a_returned_row_is_read_again_in_the_next_transaction(credit, engine, bank):
    one, other = Session(engine), Session(engine)
    accounts = [credit(one, "a"), credit(other, "b"), credit(one, "c")]
    assert accounts[2].balance == 30
    assert bank.query("SELECT balance FROM accounts") == [30]


@on_postgres
def test_a_change_to_a_returned_row_starts_from_its_current_value(credit, engine, bank):
    session = Session(engine)
    account = credit(session, "a")
    bank.query("UPDATE accounts SET balance = 50")
    session.get(Account, 1).balance += 1
    account.cards.append(Card())
    session.commit()
    assert bank.query("SELECT balance FROM accounts JOIN cards ON account_id = accounts.id") == [51]


@pytest.mark.parametrize("dialect", ["mysql"])
def test_a_returned_row_keeps_a_locked_value_that_is_newer_than_the_snapshot(consumer, engine, bank):
    @consumer.decorate(INBOX)
    def lock(session, name):
        return session.query(Account).with_for_update().one()

    session = Session(engine)
    session.get(Card, 1)
    bank.query("UPDATE accounts SET balance = 10")
    with session.begin_nested():
        assert lock(session, "a").balance == 10


@on_mysql
def test_a_duplicate_leaves_no_lock_in_a_session_that_has_read(consumer, credit, engine, bank):
    credit(Session(engine), "a")
    idle = Session(engine)
    idle.get(Card, 1)
    credit(idle, "a")
    assert bank.query("SELECT count(*) FROM dedup_inbox FOR UPDATE NOWAIT") == [3]


@on_postgres
def test_a_function_may_return_a_row_that_its_sql_has_deleted(consumer, engine, bank):
    @consumer.decorate(INBOX)
    def close_account(session, name):
        account = session.get(Account, 1)
        session.execute(text("DELETE FROM accounts"))
        return account

    close_account(Session(engine), "a")
    assert bank.query("SELECT id FROM accounts") == []


@on_servers
def test_no_row_is_loaded_from_a_replica_before_the_commit(consumer, engine, bank):
    class Routing(Session):
        def get_bind(self, mapper=None, clause=None, **_):
            return bank.engine if isinstance(clause, Select) else engine

    @consumer.decorate(INBOX)
    def open_account(session, name):
        session.add(account := Account(balance=text("5 + 5")))
        return account

    assert open_account(Routing(), "a").balance == 10
    assert open_account(Routing(), "a").balance == 10
    assert bank.query("SELECT count(*) FROM accounts") == [2]


@on_postgres
@pytest.mark.parametrize("autobegin", [True, False])
def test_a_duplicate_that_returns_a_row_leaves_no_transaction(credit, engine, autobegin):
    credit(Session(engine), "a")
    session = Session(engine, autobegin=autobegin)
    for _ in range(2):
        assert credit(session, "a").balance == 10
        assert not session.in_transaction()


@pytest.mark.parametrize("dialect", ["mysql"])
@pytest.mark.parametrize("name", ["duplicate", "lost", "new"])
def test_a_call_does_not_fix_its_callers_snapshot(consumer, engine, bank, name):
    @consumer.decorate(INBOX)
    def add_card(session, name):
        session.add(Card(account_id=1))

    add_card(Session(engine), "duplicate")
    restore = bank.back_up()
    add_card(Session(engine), "lost")
    bank.query("DELETE FROM cards")
    restore()

    with Session(engine) as session, session.begin():
        add_card(session, name)
        bank.query("INSERT INTO accounts (balance) VALUES (0)")
        assert session.query(Account).count() == 2
        assert session.query(Card).count() == (1 if name == "duplicate" else 2)


@pytest.mark.parametrize("dialect", ["mysql"])
def test_a_call_does_not_fix_its_handlers_snapshot(consumer: Consumer, engine: Engine, bank: Database) -> None:
    @consumer.decorate(INBOX)
    def count_accounts(session: Session, name: str) -> int:
        with ThreadPoolExecutor(1) as other_worker:
            other_worker.submit(bank.query, "INSERT INTO accounts (balance) VALUES (0)").result(60)
        return session.query(Account).count()

    assert count_accounts(Session(engine), "a") == 2


@on_mysql
def test_a_missing_row_locks_no_other_key(consumer, engine, bank):
    consumer.topic = f"inbox-{consumer.group}"
    consumer.client.put_topic(consumer.topic, {"window_ms": 3_600_000, "default_region": "eu", "max_attempts": 1})

    @consumer.decorate(INBOX)
    def fail(session, name):
        raise KeyError(name)

    with pytest.raises(KeyError):
        fail(Session(engine), "a")

    with Session(engine) as session, session.begin(), bank.engine.connect() as other:
        with pytest.raises(Rejected):
            fail(session, "a")
        other.exec_driver_sql("SET innodb_lock_wait_timeout = 1")
        for first in range(256):
            other.exec_driver_sql("INSERT INTO dedup_inbox VALUES (%s, 0, 0, 0, 0, NULL)", (bytes([first] + [255] * 15),))
    assert bank.query("SELECT count(*) FROM dedup_inbox WHERE attempt_id < 0") == [0]


@on_postgres
@pytest.mark.parametrize("mode", [None, INBOX], ids=["claim", "inbox"])
def test_a_row_is_stored_as_its_key_and_loaded_again(consumer, engine, bank, mode):
    @consumer.decorate(mode)
    def open_account(session, name):
        session.add(account := Account(state="hash"))
        if mode is None:
            session.commit()
        return {"accounts": [account]}

    open_account(Session(engine), "a")
    stored = f"{consumer.client.lookup(consumer.topic, 'a', consumer.group)} {bank.query('SELECT result FROM dedup_inbox')}"
    assert ("Account" in stored, "hash" in stored) == (True, False)
    bank.query("UPDATE accounts SET balance = 7")
    [account] = open_account(Session(engine), "a")["accounts"]
    assert (account.id, account.balance) == (2, 7)
    if mode is None:
        with pytest.raises(ResultUnavailable, match="needs exactly one session"):
            open_account(None, "a")
    bank.query("DELETE FROM accounts")
    with pytest.raises(ResultUnavailable, match="no longer in the database"):
        open_account(Session(engine), "a")


@pytest.mark.parametrize("dialect", ["mysql"])
def test_a_duplicate_finds_a_row_that_is_newer_than_its_snapshot(consumer, engine):
    @consumer.decorate(None)
    def add_card(session, name):
        session.add(card := Card(account_id=1))
        session.commit()
        return card

    late = Session(engine)
    late.get(Account, 1)
    add_card(Session(engine), "a")
    assert add_card(late, "a").account_id == 1
