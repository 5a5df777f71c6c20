"""An application that creates its client at import. The README's conftest.py is beside it."""

import ticketing

locks = ticketing.Client.from_env()


def test_the_client_uses_the_throwaway_server() -> None:
    with locks.hold("report") as ticket:
        assert ticket.held
