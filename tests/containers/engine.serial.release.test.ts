/** The engine leaves the machine as it was, also if its test is killed. */
import { expect } from "bun:test";
import { existsSync, readFileSync, readlinkSync } from "node:fs";
import { until } from "../harness/until.ts";
import { engineScript } from "./available.ts";
import { Engine, testMsMax, withEngine } from "./engine.ts";

const read = (path: string): string => readFileSync(path, "utf8");

/** What Docker and a kubelet change on a machine that they have to themselves. */
function machineState(): unknown {
  const settings = [
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/hostname",
    "kernel/keys/root_maxkeys",
    "net/ipv4/ip_forward",
  ];
  return {
    settings: settings.map((name) => read(`/proc/sys/${name}`)),
    interfaces: read("/proc/net/dev").match(/^ *\S+:/gm),
    routes: read("/proc/net/route"),
    mounts: read("/proc/self/mounts").match(/.*(docker|containerd|kubelet|engine).*/g),
    paths: ["/run/docker.sock", "/run/containerd", "/var/lib/kubelet", "/sys/fs/cgroup/memory/kubepods"]
      .filter(existsSync),
  };
}

/** The first process of an engine, its folder and its cgroups. */
function tracesOf(pid: string): string[] {
  const folder = /upperdir=([^,]*)\/upper/.exec(read(`/proc/${pid}/mounts`))![1]!;
  const cgroups = [...read(`/proc/${pid}/cgroup`).matchAll(/^\d+:(?:name=)?(\w+):(.*carillon-engine-.*)/gm)];
  expect(cgroups).toHaveLength(9);
  return [
    `/proc/${pid}/root`,
    folder,
    ...cgroups.map(([, controller, path]) => `/sys/fs/cgroup/${controller}${path}`),
  ];
}

withEngine("Docker and the kubelet stay in their namespaces, which have no route out", async () => {
  const before = machineState();
  let traces: string[];
  {
    await using engine = await Engine.start("kubernetes");
    await engine.run(`docker run --detach -p 127.0.0.1:4100:4100 local/pause:1`);
    await engine.until("kubectl get serviceaccount default");
    await engine.run(
      "kubectl run idle --image local/pause:1; kubectl wait --for condition=Ready pod/idle --timeout 4m",
    );
    expect(machineState()).toEqual(before);

    for (const kind of ["mnt", "net", "pid", "uts", "ipc", "cgroup"]) {
      const own = readlinkSync(`/proc/self/ns/${kind}`);
      expect(await engine.run(`readlink /proc/[0-9]*/ns/${kind} || true`)).not.toContain(own);
    }
    const routes = await engine.run("ip -4 route | cut -d ' ' -f 1; ip -6 route show default");
    expect(routes).toBe("10.88.0.0/24\n10.99.0.0/24\n172.17.0.0/16\n");
    expect(await engine.run("find /proc/sys -type f -writable ! -path '/proc/sys/net/*'")).toBe("");
    expect(await engine.run("kubectl get events --field-selector reason=Pulling --output name")).toBe("");
    traces = tracesOf(engine.pid);
    expect(traces.filter(existsSync)).toEqual(traces);
  }
  expect(traces.filter(existsSync)).toEqual([]);
  expect(machineState()).toEqual(before);
}, testMsMax);

/** Starts an engine with a container, as the child of a shell that stands for a test. */
async function startUnderShell(): Promise<
  { readonly test: number; readonly script: number; readonly traces: string[] }
> {
  const command = "docker run --detach debian:13-slim sleep infinity >/dev/null; echo $ENGINE_PID; cat";
  const shell = Bun.spawn([
    "bash",
    "-c",
    `exec 3> >(echo $BASHPID; exec bash "$0" docker '${command}'); read`,
    engineScript,
  ], {
    stdin: "pipe",
    stdout: "pipe",
    stderr: "inherit",
  });
  const reader = shell.stdout.getReader();
  let printed = "";
  while (printed.split("\n").length < 3) printed += Buffer.from((await reader.read()).value!).toString();
  const [script, pid] = printed.split("\n");
  return { test: shell.pid, script: Number(script), traces: tracesOf(pid!) };
}

withEngine("an engine ends with its test", async () => {
  const { test, traces } = await startUnderShell();
  process.kill(test, "SIGKILL");
  await until("the engine has cleaned up", () => !traces.some(existsSync));
}, testMsMax);

withEngine("the next engine removes what one has left that was killed with its test", async () => {
  const { test, script, traces: [first, ...left] } = await startUnderShell();
  for (const pid of [script, test]) process.kill(pid, "SIGKILL");
  await until("the engine has ended", () => !existsSync(first!));
  await until("an engine has cleaned up", async () => {
    await using _ = await Engine.start("docker");
    return !left.some(existsSync);
  });
}, testMsMax);
