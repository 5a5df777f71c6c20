# EXAMPLE

from concurrent.futures import ThreadPoolExecutor

from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter


def test_permits(locks):
    global client
    client, holders = locks, []

    def work():
        holders.append(locks.inspect("gpu").holders)

    with ThreadPoolExecutor(6) as threads:
        list(threads.map(lambda _: with_permits(3, work), range(30), timeout=120))
    assert len(holders) == 30 and set(holders) <= {3, 4}


def test_traces(locks):
    global client, tracer
    spans, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(spans))
    client, tracer = locks, provider.get_tracer("test")
    with traced_hold("k") as ticket, pytest.raises(ticketing.NestedHoldError):
        assert ticket.held
        traced_hold("k").__enter__()
    assert not locks.inspect("k").holders
    got = [(span.name, span.status.is_ok) for span in spans.get_finished_spans()]
    assert got == [("wait for lock", True), ("wait for lock", False), ("hold lock", True)]
    with pytest.raises(ticketing.TicketingError), traced_hold("k") as ticket:
        locks.release("k", ticket.token)  # as an operator would
    assert not spans.get_finished_spans()[-1].status.is_ok
