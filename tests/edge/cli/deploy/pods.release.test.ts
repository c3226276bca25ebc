/** One node started as Kubernetes and Fly would, with their handling of volumes and secrets. */
import { expect } from "bun:test";
import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { unlessEngine } from "../../../containers/available.ts";
import { bring, deployed, dockerOfTheTest, newFolder } from "./kit.ts";
import { type Done, Machine, withMachine } from "./machine.ts";
import { expectSecured } from "./secured.ts";

const withStandIn = unlessEngine(withMachine);

const volume = "/var/lib/docker-of-the-test/volumes/data";

/** Waits until the node is ready, and then writes as in the printed commands, and from outside. */
async function serves(machine: Machine): Promise<void> {
  const { code, stderr } = await machine.run(
    "for try in $(seq 450); do docker exec node carillon status --quiet 2>/dev/null && break; sleep 0.1; done; docker exec node carillon kv put hello world",
  );
  expect([code, stderr]).toEqual([0, ""]);
  await expectSecured(machine, "/root/deploy", "https://localhost:4100");
}

const rights = (machine: Machine): Promise<string[]> =>
  machine.run(`stat -c '%u %a %n' ${volume}/node.key ${volume}/data; ps -C carillon -o uid=`).then((
    done: Done,
  ) => done.stdout.trim().split("\n").map((line) => line.trim().replace(`${volume}/`, "")));

interface Pod {
  readonly initContainers: readonly { readonly command: readonly string[] }[];
  readonly containers: readonly {
    readonly env: readonly { readonly name: string; readonly value?: string }[];
  }[];
  readonly securityContext: { readonly fsGroup: number };
}

withStandIn(
  "a pod starts with a key that Kubernetes lets a group read, on a volume of that group",
  async () => {
    await using machine = await Machine.make();
    const folder = newFolder();
    try {
      await deployed(folder, ["kubernetes", "--nodes", "one"]);
      const certificates = "secrets/tls/ca.crt secrets/tls/carillon-0.*";
      const written = join(folder, "deploy/kubernetes");
      bring(machine, written, "/root/deploy");
      machine.write("/usr/local/bin/docker", dockerOfTheTest, 0o755);
      const documents = Bun.YAML.parse(readFileSync(join(written, "nodes.yaml"), "utf8")) as {
        kind: string;
        spec: { template: { spec: Pod } };
      }[];
      const pod = documents.find(({ kind }) => kind === "StatefulSet")!.spec.template.spec;
      const group = pod.securityContext.fsGroup;
      const variables = pod.containers[0]!.env.map(({ name, value = "carillon-0" }) =>
        `--env ${name}=${value}`
      );
      const run = `docker run --network host --volume data:/var/lib/carillon --volume tls:/run/carillon-tls ${
        variables.join(" ")
      } --env CARILLON_TOKEN=$(cat secrets/token)`;
      const init = pod.initContainers.map(({ command: [program, flag, script] }) =>
        `${run} --rm --entrypoint ${program} carillon ${flag} '${script}'`
      );
      const { code, stderr } = await machine.run(
        `set -e
      docker build --tag carillon .
      install -d -m 755 /etc/carillon && install -m 644 carillon.toml /etc/carillon/
      install -d -m 755 /run/secrets/carillon && install -g ${group} -m 440 secrets/*.key secrets/token /run/secrets/carillon/
      install -D -g ${group} -m 440 -t /run/secrets/carillon-certificates ${certificates}
      install -d -m 2775 -g ${group} /run/carillon-tls
      install -d -m 2775 -g ${group} ${volume} && mkdir ${volume}/lost+found
      ${init.join("\n")}
      ${run} --detach --name node carillon`,
        { directory: "/root/deploy" },
      );
      expect([code, stderr]).toEqual([0, ""]);
      await serves(machine);
      expect(await rights(machine)).toEqual(["10001 600 node.key", "10001 2700 data", "10001"]);
    } finally {
      rmSync(folder, { recursive: true, force: true });
    }
  },
  60_000,
);

withStandIn(
  "a Fly machine starts as root on a root-owned volume, and switches to the node's user",
  async () => {
    await using machine = await Machine.make();
    const folder = newFolder();
    try {
      await deployed(folder, ["fly", "--nodes", "fra-1", "--regions", "fra"]);
      bring(machine, join(folder, "deploy/fly"), "/root/deploy");
      machine.write("/usr/local/bin/docker", dockerOfTheTest, 0o755);
      const { code, stderr } = await machine.run(
        `set -e
      docker build --tag carillon .
      install -d -m 755 ${volume} && mkdir ${volume}/lost+found
      docker run --detach --name node --network host --volume data:/var/lib/carillon --env CARILLON_NODE_NAME=fra-1 \\
        --env-file secrets/token.env --env "NODE_KEY=$(cat secrets/fra-1.key)" --env "TLS_CA=$(cat secrets/tls/ca.crt)" \\
        --env "TLS_CERT=$(cat secrets/tls/fra-1.crt)" --env "TLS_KEY=$(cat secrets/tls/fra-1.key)" carillon`,
        { directory: "/root/deploy" },
      );
      expect([code, stderr]).toEqual([0, ""]);
      await serves(machine);
      expect(await rights(machine)).toEqual(["10001 600 node.key", "10001 700 data", "10001"]);
    } finally {
      rmSync(folder, { recursive: true, force: true });
    }
  },
  60_000,
);

withStandIn("with --no-tls, a container is healthy over plain HTTP, and doctor warns about it", async () => {
  await using machine = await Machine.make();
  const folder = newFolder();
  try {
    await deployed(folder, ["compose", "--nodes", "n1", "--no-tls"]);
    bring(machine, join(folder, "deploy/compose"), "/root/deploy");
    machine.write("/usr/local/bin/docker", dockerOfTheTest, 0o755);
    const { stdout } = await machine.run(
      "sh up.sh && docker inspect n1 && docker compose exec n1 carillon doctor",
      { directory: "/root/deploy" },
    );
    expect(stdout).toMatch(/^healthy$/m);
    expect(stdout.match(/^!\t(tls|token)\t[^:]*/gm)).toEqual([
      "!\ttls\tn1 listens beyond loopback without TLS",
    ]);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}, 60_000);
