// The clock that leases run by.
import { platform, uptime } from "node:os";
import { performance } from "node:perf_hooks";

// Node's monotonic clock stands still while the machine is suspended, but leases expire meanwhile.
// The system's uptime goes on. It is slow to read, so it is read only when the wall clock has
// jumped. The wall clock alone cannot decide, since an operator may have set it.
const JUMP_MS = 10;
// Linux counts its uptime in steps of 10 ms, and some other systems in whole seconds.
const UPTIME_STEP_MS = platform() === "linux" ? 20 : 1000;

const wallMs = Date.now; // the real one, even if a program's tests fake it later
const uptimeLead = () => uptime() * 1000 - performance.now();

const firstUptimeLeadMs = uptimeLead();
let wallLeadMs = wallMs() - performance.now();
let suspendedMs = 0;

/** Like `performance.now`, but includes the time for which the machine was suspended. */
export function clockMs() {
  const awakeMs = performance.now(), leadMs = wallMs() - awakeMs;
  if (Math.abs(leadMs - wallLeadMs) > JUMP_MS) {
    wallLeadMs = leadMs;
    const totalMs = uptimeLead() - firstUptimeLeadMs;
    if (totalMs > suspendedMs + UPTIME_STEP_MS) suspendedMs = totalMs;
  }
  return awakeMs + suspendedMs;
}
