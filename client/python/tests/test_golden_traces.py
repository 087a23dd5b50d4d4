"""The keeper's core does what the golden traces say, as the C keeper's does."""

import pytest

from nodes import ROOT
from trace_player import play, read_traces

pytestmark = pytest.mark.pure

TRACES = [
    pytest.param(path, events, id=f"{path.stem}-{name}")
    for path in sorted((ROOT / "tests" / "golden" / "keeper").glob("*.trace"))
    for name, events in read_traces(path).items()
]


@pytest.mark.parametrize("path, events", TRACES)
def test_trace(path, events):
    play(path, events)


@pytest.mark.parametrize("lines", ["known\n< known 1", "known", "due\n< late ns/a 5",
                                   "acquire c1 ns/a 9000"])
def test_a_wrong_missing_or_extra_output_or_an_open_call_fails(tmp_path, lines):
    assert TRACES
    path = tmp_path / "wrong.trace"
    path.write_text(f"trace wrong\n{lines}\n")
    with pytest.raises(AssertionError):
        play(path, read_traces(path)["wrong"])
