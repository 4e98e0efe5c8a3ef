"""Stores orders in each of SQLAlchemy's transaction styles. `db` is a session or a connection."""

from contextlib import asynccontextmanager, contextmanager, nullcontext

from sqlalchemy import create_engine, insert, select
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

URL = "postgresql+psycopg://"
engine = create_engine(URL, max_overflow=-1)
async_engine = create_async_engine(URL, max_overflow=-1)


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    ref: Mapped[str]
    customer: Mapped[int]


class SqlAlchemyStore:
    engine = engine

    def __init__(self, api, style, *, queries_first=False, current=None):
        """`current` returns the session, in frameworks that do not pass it to the view."""
        self.api, self.style, self.queries_first, self.current = api, style, queries_first, current
        self.adds = api.endswith(".add") or api == "Flask-SQLAlchemy"
        if style == "autocommit":
            self.engine = self.engine.execution_options(isolation_level="AUTOCOMMIT")

    def open(self):
        return self.engine.connect() if self.api == "Connection" else Session(self.engine)

    def save(self, db, row):
        second = self.style == "second session in the handler"
        with self.open() if second else nullcontext(db or self.current()) as db:
            if self.adds:
                db.add(Order(**row))
                if self.style == "autocommit":
                    db.flush()
            else:
                db.execute(insert(Order), row)
            if second or self.style == "commit in the handler":
                db.commit()

    async def save_async(self, db, row):
        self.save(db, row)

    @contextmanager
    def around(self, db):
        db = db or self.current()
        with db.begin() if self.style.startswith("begin") else nullcontext():
            if self.queries_first:
                db.execute(select(1))
            with db.begin_nested() if self.style == "begin_nested" else nullcontext():
                yield
        if self.style == "commit after the handler":
            db.commit()

    def roll_back(self, db):
        db = db or self.current()
        return (db.get_nested_transaction() or db).rollback()


class AsyncSqlAlchemyStore(SqlAlchemyStore):
    engine = async_engine

    def open(self):
        return self.engine.connect() if self.api == "AsyncConnection" else AsyncSession(self.engine)

    async def save_async(self, db, row):
        second = self.style == "second session in the handler"
        async with self.open() if second else nullcontext(db) as db:
            if self.adds:
                db.add(Order(**row))
                if self.style == "autocommit":
                    await db.flush()
            else:
                await db.execute(insert(Order), row)
            if second or self.style == "commit in the handler":
                await db.commit()

    @asynccontextmanager
    async def around(self, db):
        async with db.begin() if self.style.startswith("begin") else nullcontext():
            if self.queries_first:
                await db.execute(select(1))
            async with db.begin_nested() if self.style == "begin_nested" else nullcontext():
                yield
        if self.style == "commit after the handler":
            await db.commit()
