"""The SQLAlchemy model of `shop.ledger`."""

from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column


class Base(DeclarativeBase):
    pass


class Entry(Base):
    __tablename__ = "ledger"
    __table_args__ = ({"schema": "shop"},)

    key: Mapped[str] = mapped_column(primary_key=True)
