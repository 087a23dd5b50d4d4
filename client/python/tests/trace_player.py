"""Plays the golden traces against the keeper's core; tests/golden/keeper/README.md has the format.

Each method of `Player` is the event of that name, and yields its outputs.
"""

from dataclasses import dataclass, field

from tenure import Change, ChangeKind, Holder, Item, Kind, Outcome, Position, State
from tenure._internal.lease.holding import Answer
from tenure._internal.lease.keeping import Keeping, Mark
from tenure._internal.lease.releasing import Release
from tenure._internal.rpc.process import NEVER_NS

OWNER = "me"
MS = 1_000_000


@dataclass
class Event:
    line_number: int
    words: list
    expected: list = field(default_factory=list)


def read_traces(path):
    """{name: events} of one file."""
    traces = {}
    for line_number, line in enumerate(path.read_text().splitlines(), 1):
        words = line.split()
        if not words or words[0].startswith("#"):
            continue
        if words[0] == "trace":
            assert words[1] not in traces, f"{path}:{line_number}: that name is taken"
            events = traces[words[1]] = []
        elif words[0] == "<":
            events[-1].expected.append(" ".join(words[1:]))
        else:
            events.append(Event(line_number, words))
    return traces


def play(path, events):
    player = Player()
    for event in events:
        verb, *arguments = event.words
        outputs = list(getattr(player, verb)(*arguments) or ())
        if verb != "news":
            outputs.sort()
        assert outputs == event.expected, (
            f"{path}:{event.line_number}: {' '.join(event.words)} gave {outputs}")
    assert not player.calls, f"{path}: calls are still open: {list(player.calls)}"


def place_of(key):
    return tuple(key.split("/", 1))


def position_of(index):
    return Position(int(index), 0, 0)


def outcome_of(kind, index=0, token=None, owner=None, state=None, ms_left=None):
    if owner is not None:
        holder = Holder(owner, State(state), int(token), int(ms_left))
        return Outcome("", Kind(kind), position_of(index), holder=holder)
    return Outcome("", Kind(kind), position_of(index), token and int(token))


class Player:
    def __init__(self):
        self.keeping = Keeping()
        self.now_ns = 1000 * MS
        self.calls = {}  # name: the function that takes its outcome
        self.epochs = {}  # key: of its last news

    def _open(self, name, end):
        assert name not in self.calls, f"{name} is open already"
        self.calls[name] = end

    def _answer_later(self, number, ttl_ms):
        sent_ns = self.now_ns
        return lambda outcome: Answer(number, sent_ns, ttl_ms, OWNER, outcome)

    def at(self, ms):
        assert int(ms) * MS >= self.now_ns
        self.now_ns = int(ms) * MS

    def acquire(self, call, key, ttl_ms, meta=None):
        if self.keeping.must_wait(*place_of(key)):
            yield "wait"
        elif self.keeping.is_reserved(*place_of(key)):
            yield "reserved"
        else:
            kept, number = self.keeping.acquire(*place_of(key), self.now_ns, int(ttl_ms))
            answer = self._answer_later(number, int(ttl_ms))
            item = Item(kept.key, meta=meta and meta.encode())
            acquired = self.keeping.acquired
            self._open(call, lambda got: acquired(kept, answer(got), item, self.now_ns))

    def answer(self, call, *outcome):
        return self.calls.pop(call)(None if outcome == ("INVALID",) else outcome_of(*outcome))

    def due(self):
        while batches := self.keeping.next_pass(self.now_ns):
            for batch in batches:
                for kept, item in zip(batch.kept, batch.items):
                    yield self._send(batch, kept, item)

    def _send(self, batch, kept, item):
        key = f"{batch.namespace}/{item.key}"
        if batch.is_late:
            self._open(f"late:{key}", lambda got: self.keeping.late_ended(kept))
            return f"late {key} {item.if_token}"
        answer = self._answer_later(kept.renewal, batch.ttl_ms)
        self._open(f"renew:{key}", lambda got: self.keeping.renewed(kept, answer(got), self.now_ns))
        if batch.reestablish:
            return f"restore {key} {batch.ttl_ms} {item.if_token} {(item.meta or b'-').decode()}"
        return f"renew {key} {batch.ttl_ms} {item.if_token}"

    def next(self):
        due_ns = self.keeping.next_renewal_ns
        later = "never" if due_ns == NEVER_NS else due_ns // MS
        yield f"renew {'now' if due_ns <= self.now_ns else later}"

    def release(self, key, token=None):
        release = Release(self.keeping, OWNER, place_of(key), token and int(token))

        def send():
            self._open(f"release:{key}", end)
            return [f"release {key} {release.token}"]

        def end(got):
            if got is None:
                release.cancel()
            elif got.kind not in (Kind.UNKNOWN, Kind.UNAVAILABLE):
                release.answered(got)
                if release.outcome is None:
                    return send()
            return release.end(self.now_ns)

        if not release.begin():
            return ["wait"]
        return send() if release.outcome is None else ["refused"]

    def abandon(self, key, token=None):
        Release(self.keeping, OWNER, place_of(key), token and int(token)).end(self.now_ns)

    def holds(self, key):
        kept = self.keeping.all.get(place_of(key))
        until_ns = 0 if kept is None else kept.shown[0]
        yield f"until {until_ns // MS}" if self.now_ns < until_ns else "no"

    def news(self):
        while (news := self.keeping.news(self.now_ns)) is not None:
            key, word = "/".join(news.kept.place), news.standing.name.lower()
            self.epochs[key] = news.epoch
            if word == "lost" and news.is_final:
                yield f"final {key} {news.token} {news.present_token}"
            else:
                yield f"{word} {key} {news.token}"

    def drop(self, key):
        kept = self.keeping.drop(*place_of(key), self.epochs[key])
        if kept is not None:
            self.keeping.dropped(kept)
        yield "outdated" if kept is None else "dropped"

    def taken(self, key, index, token, owner):
        lease = (owner, OWNER, State.OWN, int(token))
        change = Change(ChangeKind.TRANSFERRED, *place_of(key), *lease, int(index), 0)
        self.keeping.taken(change, self.now_ns)

    def doubt(self, key, index):
        self.keeping.doubt(*place_of(key), position_of(index), self.now_ns)

    def regranted(self, key, index):
        self.keeping.regranted(*place_of(key), position_of(index), self.now_ns)

    def doubt_all(self):
        self.keeping.doubt_all(self.now_ns)

    def reserve(self, key):
        kept = self.keeping.ask_idle(*place_of(key))
        if kept is None:
            yield "busy"
        else:
            self.keeping.mark(kept, Mark.RESERVED)

    def unreserve(self, key):
        self.keeping.mark(self.keeping.all[place_of(key)], Mark.NONE)

    def claim(self, key, ttl_ms):
        if self.keeping.is_busy(*place_of(key)):
            yield "wait"
            return
        kept, answer = self.keeping.release(*place_of(key)), self._answer_later(0, int(ttl_ms))
        self._open(f"claim:{key}", lambda got: self.keeping.claimed(kept, answer(got), self.now_ns))

    def known(self):
        yield f"known {len(self.keeping.all)}"
