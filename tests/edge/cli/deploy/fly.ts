/**
 * As much of flyctl as a rollout needs, written from its manual, on a machine of the test (machine.ts). Like the worst
 * case on Fly, it puts every volume on the first host that the app's own volumes leave free.
 */
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { parseArgs } from "node:util";
import { enter, home, processOf, type Sandbox, start, stop } from "./sandbox.ts";

export interface App {
  readonly number: number;
  readonly secrets: Record<string, string>;
  volumes: { id: string; name: string; zone: string; size_gb: number }[];
  machine?: Sandbox | undefined;
}

const valued = ["app", "config", "command", "env", "strategy", "region", "size", "vm-size", "vm-memory"];
const switches = ["json", "stage", "quiet", "yes", "force", "build-only", "require-unique-zone", "no-tail"];
// These are switches too, which are given as --name=false.
valued.push("ha", "pty", "scheduled-snapshots");
const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: Object.fromEntries([
    ...valued.map((name) => [name, { type: "string" }]),
    ...switches.map((name) => [name, { type: "boolean" }]),
  ]),
}) as { values: Record<string, string | undefined>; positionals: string[] };
const [verb, word] = [positionals.slice(0, 2).join(" "), positionals[2]!];
const name = values["app"] ?? word;
const apps = `${home}/apps`;

function fail(message: string): never {
  console.error(`Error: ${message}`);
  process.exit(1);
}

function save(app: App): void {
  writeFileSync(`${home}/${process.pid}`, JSON.stringify(app));
  renameSync(`${home}/${process.pid}`, `${apps}/${name}`);
}

const print = (value: unknown): void => console.log(JSON.stringify(value));

async function inApp(app: App): Promise<void> {
  switch (verb) {
    case "machine list":
      return print(
        app.machine === undefined
          ? []
          : [{ id: "m1", state: processOf(name) === null ? "stopped" : "started", config: app.machine }],
      );
    case "logs":
      return console.log(readFileSync(`/var/log/${name}.log`, "utf8"));
    case "machine start":
      return start(app.machine!);
    case "machine destroy":
      await stop(name);
      return save({ ...app, machine: undefined });
    case "volumes list":
      return print(app.volumes);
    case "volumes create": {
      const taken = values["require-unique-zone"] ? app.volumes.map(({ zone }) => zone) : [];
      const zone = ["aaaa", "bbbb", "cccc", "dddd"].find((one) => !taken.includes(one)) ??
        fail("no capacity");
      const volume = { id: `vol_${crypto.randomUUID()}`, name: word, zone, size_gb: Number(values["size"]) };
      mkdirSync(`${home}/${volume.id}/lost+found`, { recursive: true });
      save({ ...app, volumes: [...app.volumes, volume] });
      return print(volume);
    }
    case "volumes destroy":
      return save({ ...app, volumes: app.volumes.filter(({ id }) => id !== word) });
    case "secrets import":
      for (const [, key, value] of readFileSync(0, "utf8").matchAll(/^(\w+)=(.*)$/gm)) {
        app.secrets[key!] = value!;
      }
      return save(app);
    case "secrets list":
      return console.log(JSON.stringify(Object.keys(app.secrets).map((name) => ({ name }))));
    case "secrets unset":
      delete app.secrets[word];
      return save(app);
    case "secrets set":
      app.secrets[word.replace(/=-$/, "")] = readFileSync(0, "utf8") || fail("the secret is empty");
      return save(app);
    case "ssh console": {
      const code = enter(name, ["sh", "-c", values["command"]!], "inherit");
      return code === 0 ? undefined : fail(`ssh shell: Process exited with status ${code}`);
    }
    case "deploy": {
      execFileSync("flock", [home, "docker", "build", "."]);
      if (values["build-only"]) return;
      if (app.volumes.length !== 1) fail(`the app has ${app.volumes.length} volumes`);
      const { env } = Bun.TOML.parse(readFileSync(values["config"]!, "utf8")) as {
        env: Record<string, string>;
      };
      const machine: Sandbox = {
        name,
        host: `${name}.internal`,
        number: app.number,
        user: 0,
        mounts: [{ from: `${home}/${app.volumes[0]!.id}`, to: "/var/lib/carillon" }],
        env: { ...env, ...app.secrets, ...Object.fromEntries([values["env"]!.split("=")]) },
      };
      // A deployment leaves a stopped machine stopped.
      const starts = app.machine === undefined || processOf(name) !== null;
      await stop(name);
      if (starts) start(machine);
      return save({ ...app, machine });
    }
    default:
      fail(`unknown command "${verb}"`);
  }
}

mkdirSync(apps, { recursive: true });
if (process.env["FLY_API_TOKEN"] === "expired") fail("unauthorized");
if (verb === "apps list") print(readdirSync(apps).map((Name) => ({ Name })));
else if (verb === "apps create") save({ number: 10 + readdirSync(apps).length, secrets: {}, volumes: [] });
else if (!existsSync(`${apps}/${name}`)) fail(`Could not find App "${name}"`);
else await inApp(JSON.parse(readFileSync(`${apps}/${name}`, "utf8")));
