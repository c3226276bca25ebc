/** When payloads are tried over HTTP/2, and when they stay there. */
import { expect, test } from "bun:test";
import { Trial } from "../../../../edge/network/link/trial.ts";

/** Returns each change in 40 seconds. Rates are in MB/s. */
function changes(rates: { udp: number; http2: number }, hasBacklog: (second: number) => boolean): string[] {
  const trial = new Trial(0);
  const seen: string[] = [];
  for (let now = 250; now <= 40_000; now += 250) {
    const before = trial.drivers;
    const [udpBytes, http2Bytes] = [rates.udp * now * 1_000, () => rates.http2 * now * 1_000];
    trial.check({ hasUdpBacklog: hasBacklog(now / 1_000), udpBytes, http2Bytes }, now);
    if (trial.drivers !== before) seen.push(`${now / 1_000} s: ${trial.drivers}`);
  }
  return seen;
}

test("short backlogs start no trial", () => {
  expect(changes({ udp: 1, http2: 9 }, (second) => second % 1 !== 0)).toEqual([]);
});

test("HTTP/2 takes over for 30 seconds if it carries clearly more", () => {
  expect(changes({ udp: 1, http2: 4 }, (second) => second < 9)).toEqual([
    "1 s: both",
    "5 s: h2",
    "35 s: udp",
  ]);
});

test("payloads do not return while UDP still has a backlog", () => {
  expect(changes({ udp: 1, http2: 4 }, (second) => second < 38).at(-1)).toBe("38 s: udp");
});

test.each([[5, 6], [0.1, 0.3]])(
  "UDP at %p MB/s stays if HTTP/2 accepts %p, and the next trial waits",
  (udp, http2) => {
    expect(changes({ udp, http2 }, () => true)).toEqual(["1 s: both", "5 s: udp", "35 s: both", "39 s: udp"]);
  },
);
