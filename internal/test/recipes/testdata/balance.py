"""The account in PostgreSQL that the examples of the web frameworks update."""

import psycopg

database = psycopg.connect(autocommit=True)
database.execute("CREATE TABLE account (id integer PRIMARY KEY, balance integer)")
database.execute("INSERT INTO account VALUES (1, 0)")


def reset_balance():
    database.execute("UPDATE account SET balance = 0")


def committed_balance():
    return database.execute("SELECT balance FROM account").fetchone()[0]
