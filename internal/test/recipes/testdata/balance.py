"""The account in PostgreSQL that the examples of the web frameworks update."""

import psycopg

database = psycopg.connect(autocommit=True)


def reset_balance():
    database.execute("UPDATE account SET balance = 0")


def committed_balance():
    return database.execute("SELECT balance FROM account WHERE id = 1").fetchone()[0]
