"""What the steps of one acquire share: the pool's parts, the time that is left, and the slot."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from tenure import now_ns
from tenure.sandbox.config import Config
from tenure.sandbox.errors import BackendError, BusyError, ClosedError
from tenure.sandbox.fleet import FleetBackend
from tenure.sandbox.health import HealthChecker
from tenure.sandbox.leave.handover import Handovers
from tenure.sandbox.leave.peers import Peers
from tenure.sandbox.limits.budget import Budget
from tenure.sandbox.limits.eviction import Evictor
from tenure.sandbox.limits.quota import Quota, Slot
from tenure.sandbox.limits.throttle import Throttle
from tenure.sandbox.outage import Downtime, Outage
from tenure.sandbox.planner import Plan, Planner
from tenure.sandbox.registry import Registry
from tenure.sandbox.stopper import Stopper
from tenure.sandbox.turn import TurnLease

PAUSE_S_MIN = 0.005
_PAUSE_S_MAX = 0.25


@dataclass
class Parts:
    """The parts of one pool that its acquires use."""

    registry: Registry
    planner: Planner
    health: HealthChecker
    quota: Quota
    evictor: Evictor
    stopper: Stopper
    handovers: Handovers
    backend: FleetBackend
    config: Config
    outage: Outage
    peers: Peers
    creates: Throttle = field(default_factory=Throttle)


@dataclass
class Request:
    """One acquire, through all its attempts."""

    pool: Parts
    budget: Budget
    plan: Plan = field(init=False)
    turn: TurnLease = field(init=False)
    slot: Slot = field(default_factory=Slot)
    downtime: Downtime = field(default_factory=lambda: Downtime(Counter()))
    step: str = "its specification"  # what it waits for
    is_cancelled: bool = False
    pause_s: float = PAUSE_S_MIN
    failed_stop: BackendError | None = None  # of a sandbox that was to make room
    has_lost_race: bool = False  # its create has returned a sandbox of another specification
    joins_turn: bool = False  # a turn elsewhere keeps a sandbox of a retired revision in use

    @property
    def id(self) -> str:
        return self.plan.id

    def is_wanted(self) -> bool:
        return not (self.pool.registry.is_closed or self.is_cancelled)

    def check_wanted(self) -> None:
        if not self.is_wanted():
            raise ClosedError("the pool was shut down during the acquire")

    def check_time(self, reason: str) -> None:
        if self.budget.wait_left_ns() <= 0:
            timeout_ms = self.pool.config.acquire_timeout_ms
            raise BusyError(f"cannot acquire sandbox {self.id} in {timeout_ms} ms: {reason}")

    async def pause(self) -> None:
        await asyncio.sleep(self.pause_s * random.SystemRandom().uniform(0.5, 1))
        self.pause_s = min(2 * self.pause_s, _PAUSE_S_MAX)
        self.check_wanted()

    async def await_backend(self, error: BackendError, called_ns: int) -> None:
        """Returns when the call that has failed is to be repeated, or raises its error."""
        self.step, failed_ns = f"the backend ({error})", now_ns()
        self.downtime.add(error, called_ns)
        began_ns = max(self.budget.start_ns(), failed_ns - self.downtime.spent_ns(error))
        try:
            await self.pool.outage.wait(error, began_ns, self.check_wanted)
        finally:
            self.downtime.add(error, failed_ns)

    async def insist(self, call: Callable[[], Awaitable[object]]) -> bool:
        """Repeats a call until the backend answers. False: it has done so at once."""
        was_away = False
        while True:
            called_ns = now_ns()
            try:
                await call()
                return was_away
            except BackendError as error:
                was_away = True
                await self.await_backend(error, called_ns)

    def too_slow(self) -> BusyError:
        return BusyError(
            f"cannot acquire a sandbox within total_timeout_ms ({self.budget.total_ms}): "
            f"the acquire still waits for {self.step}"
        )
