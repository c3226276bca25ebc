/** Throughput and latency of valid callers while a node is flooded with unknown tokens or forged JWTs. */
import { connect } from "node:net";
import { exportJWK, generateKeyPair, SignJWT } from "jose";
import { dataGrants } from "../../edge/security/credentials/record.ts";
import { open } from "../../mod.ts";
import { fastestCommand } from "../../tests/harness/real_cluster.ts";
import { freePorts } from "../../tests/harness/ports.ts";
import { until } from "../../tests/harness/until.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { measure, openLoad, type Sample } from "../load/measure.ts";
import { keyText, type Work } from "../protocols/request.ts";
import { printTable } from "../report/results.ts";
import { count, decimal } from "../report/table.ts";
import { onExit, type System } from "../systems/processes.ts";

const options = parseFlags(
  "bad-tokens",
  {
    times: flag.number("offered flood as a multiple of the peak", 10),
    seconds: flag.number("duration of each measurement", 3),
    clients: flag.count("closed-loop clients with a valid JWT", 64),
    connections: flag.count("connections of the flood, each with up to 100 open requests", 200),
  },
  "Starts one node, measures its peak get rate, and measures again during floods in which every token is different.",
);
const measureMs = options.seconds * 1_000;
const warmUpMs = 500;
const rootToken = crypto.randomUUID();
const { publicKey, privateKey } = await generateKeyPair("ES256");

function sign(subject: string): Promise<string> {
  return new SignJWT({ iss: "bench", aud: "bench", sub: subject, jti: crypto.randomUUID() })
    .setProtectedHeader({ alg: "ES256" }).setIssuedAt().setExpirationTime("1h").sign(privateKey);
}

function gets(token: string): Work {
  return { dialect: "carillon", transport: "h2", operation: "get", valueBytes: 0, token };
}

async function startNode(): Promise<System> {
  const port = (await freePorts(1))[0]!;
  const command = [...fastestCommand(), "dev", "--port", String(port), "--token", rootToken];
  const node = Bun.spawn(command, { stdout: "ignore", stderr: "ignore" });
  const cancelCleanup = onExit(() => node.kill("SIGKILL"));
  const url = `http://127.0.0.1:${port}`;
  await until("the node is ready", () => fetch(`${url}/readyz`).then(({ ok }) => ok, () => false));
  await using root = await open(url, { token: rootToken });
  await root.kv.put(keyText(0), "x".repeat(100));
  const keys = [await exportJWK(publicKey)];
  await root.admin.createIssuer("bench", { iss: "bench", aud: "bench", keys, grants: dataGrants });
  return {
    name: "carillon",
    pids: [node.pid],
    endpoints: [{ host: "127.0.0.1", port }],
    async stop(): Promise<void> {
      node.kill();
      await node.exited;
      cancelCleanup();
    },
  };
}

/** Whether a JWT that the node has never seen is accepted at the first attempt. The flood comes from 127.0.0.1. */
async function isAccepted({ endpoints: [node] }: System, localAddress: string): Promise<boolean> {
  const token = await sign(crypto.randomUUID());
  return await new Promise((resolve, reject) => {
    const socket = connect({ ...node!, localAddress }).on("error", reject).once("data", (head) => {
      resolve(head.toString().startsWith("HTTP/1.1 200"));
      socket.destroy();
    });
    socket.write(
      `GET /v1/kv/${keyText(0)} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer ${token}\r\n\r\n`,
    );
  });
}

async function newUsers(system: System, localAddress: string): Promise<string> {
  await Bun.sleep(warmUpMs);
  let [tried, accepted] = [0, 0];
  for (const end = performance.now() + measureMs; performance.now() < end; tried++) {
    accepted += Number(await isAccepted(system, localAddress));
    await Bun.sleep(50);
  }
  return `${accepted} of ${tried}`;
}

async function validCallers(system: System, token: string): Promise<readonly [Sample, ...string[]]> {
  return await Promise.all([
    measure(system, {
      work: gets(token),
      clients: options.clients,
      connections: 4,
      keys: 1,
      warmUpMs,
      measureMs,
    }),
    newUsers(system, "127.0.0.2"),
    newUsers(system, "127.0.0.1"),
  ]);
}

async function main(): Promise<void> {
  const system = await startNode();
  try {
    const valid = await sign("ada");
    const [peak, ...users] = await validCallers(system, valid);
    const cells = (sample: Sample): string[] => [
      count(sample.operationsPerSecond),
      decimal(sample.p50Ms),
      decimal(sample.p99Ms),
      count(Object.values(sample.failures).reduce((sum, one) => sum + one, 0)),
    ];
    const rows = [["none", "0", "0", ...cells(peak), ...users]];
    // The load generator replaces the key in each request's token.
    const floods = {
      "other text": `wrong-${keyText(0)}`,
      "unknown tokens": `ct1_${keyText(0).padEnd(43, "A")}`,
      "forged JWTs": `${valid.slice(0, valid.lastIndexOf("."))}.${`AA${keyText(0)}`.padEnd(85, "B")}A`,
    };
    for (const [name, token] of Object.entries(floods)) {
      // The node first drops what the previous flood has abandoned.
      await Bun.sleep(1_000);
      const perSecond = peak.operationsPerSecond * options.times;
      const forMs = measureMs + 3 * warmUpMs;
      const [{ slices }, [sample, ...users]] = await Promise.all([
        openLoad({
          work: gets(token),
          targets: system.endpoints,
          connections: options.connections,
          streams: 100,
          keys: 1e9,
          sliceMs: 100,
          phases: [{ perSecond, forMs }],
        }),
        validCallers(system, valid),
      ]);
      const sent = slices.reduce((sum, { due, unsent }) => sum + due - unsent, 0);
      rows.push([
        name,
        count(perSecond),
        count(sent / forMs * 1_000),
        ...cells(sample),
        ...users,
      ]);
    }
    printTable(
      [
        "flood",
        "offered/s",
        "sent/s",
        "valid gets/s",
        "p50 ms",
        "p99 ms",
        "failed",
        "new JWTs",
        "from the flood's address",
      ],
      rows,
    );
  } finally {
    await system.stop();
  }
}

await main();
