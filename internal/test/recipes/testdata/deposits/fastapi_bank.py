"""The deposit service on FastAPI and SQLAlchemy. transactions_test.go describes its routes and variables."""

import os
from typing import Annotated

import ticketing
from fastapi import Depends, FastAPI
from sqlalchemy import create_engine, text
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

socket = os.getenv("MARIADB_SOCKET")
url = f"mysql+pymysql:///bank?unix_socket={socket}" if socket else "postgresql+psycopg://"
engine = create_engine(url, pool_size=int(os.environ["POOL_SIZE"]), max_overflow=0)
app = FastAPI()


class Base(DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "account"
    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int]


def get_session(account_id: int):
    """It logs in and loads the account. It commits at its end, which is after the release."""
    with Session(engine, expire_on_commit=False) as session:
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
