"""The deposit service on FastAPI and SQLAlchemy. transactions_test.go describes its routes and variables."""

import os
from typing import Annotated

import ticketing
from fastapi import Depends, FastAPI
from sqlalchemy import Engine, Select, create_engine, text
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

socket = os.getenv("MARIADB_SOCKET")
url = f"mysql+pymysql:///bank?unix_socket={socket}" if socket else "postgresql+psycopg://"
engine = create_engine(url, pool_size=int(os.environ["POOL_SIZE"]), max_overflow=0)
replica = create_engine(url, execution_options={"schema_translate_map": {None: "replica"}})
app = FastAPI()


class Base(DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "account"
    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int]


class RoutingSession(Session):
    """Sends plain reads to the replica, once the account is loaded."""

    def get_bind(self, mapper: object = None, clause: object = None, **_: object) -> Engine:
        is_plain_read = isinstance(clause, Select) and "FOR UPDATE" not in str(clause)
        return replica if is_plain_read and "account" in self.info else engine


def get_session(account_id: int):
    """It logs in and loads the account. It commits at its end, which is after the release."""
    with RoutingSession(expire_on_commit=False) as session:
        session.execute(text("SELECT id FROM login"))
        session.info["account"] = session.get_one(Account, account_id)  # a session caches only objects in use
        yield session
        session.commit()


def fence(session, key, token):
    for statement in os.environ["FENCE"].split(";"):
        result = session.execute(text(statement), {"key": key, "token": token})
    result.one()


@app.get("/balance/{account_id}")
def balance(session: Annotated[Session, Depends(get_session)]):
    return session.info["account"].balance


# EXAMPLE
