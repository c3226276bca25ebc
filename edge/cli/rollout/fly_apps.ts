/**
 * The apps, machines and volumes of nodes on Fly. A volume lives on one host, which Fly calls its zone. Fly separates
 * only the volumes of one app, so this file separates those of a region's apps.
 */
import { CarillonError } from "../../../core/errors.ts";
import { parseToml } from "../../config/toml.ts";
import { appOf } from "../deploy/fly.ts";
import type { DeployNode } from "../deploy/platform.ts";
import type { Location } from "./driver.ts";
import { jsonOf, outputOf, type Workspace } from "./workspace.ts";

export interface FlyMachine {
  readonly id: string;
  readonly state: string;
  readonly host_status?: string;
  /** Null while its host is unreachable. */
  readonly config?: { readonly env?: Readonly<Record<string, string>> } | null;
  readonly checks?: readonly { readonly status: string }[];
}

interface Volume {
  readonly id: string;
  readonly zone: string;
}

interface AppFile {
  readonly mounts?: readonly { readonly source?: string; readonly initial_size?: string | number }[];
  readonly vm?: readonly { readonly size?: string; readonly memory?: string | number }[];
}

export class FlyApps {
  readonly #workspace: Workspace;

  constructor(workspace: Workspace) {
    this.#workspace = workspace;
  }

  /** Null if the node has no app or no machine. */
  async machineOf(node: DeployNode): Promise<FlyMachine | null> {
    const [machine = null, ...more] = await this.#list<FlyMachine>("machine", node) ?? [];
    if (more.length === 0) return machine;
    throw new CarillonError(
      "config",
      `Cannot manage ${node.name}: its app has ${
        more.length + 1
      } machines, and a node must have one; see fly machine list --app ${appOf(node)}`,
    );
  }

  /** Names of apps are unique in all of Fly, and only members of their organization can see them. */
  async location(): Promise<Location> {
    const apps = this.#workspace.plan.nodes.map(appOf);
    const lists = await Promise.all(
      this.#workspace.plan.nodes.map((node) => this.#list("volumes", node).catch(() => null)),
    );
    const ids = apps.filter((_, index) => lists[index] !== null);
    const where = ids.length === 0 ? "in a Fly account that does not have the apps" : "in the Fly apps";
    return { description: `${where} ${apps.join(", ")}`, ids };
  }

  async isServing(node: DeployNode): Promise<boolean> {
    const machine = await this.machineOf(node);
    return machine?.state === "started" && (machine.checks ?? []).every(({ status }) => status === "passing");
  }

  /** Creates the node's app and volume, unless they exist. */
  async provide(node: DeployNode): Promise<void> {
    const app = appOf(node);
    const volumes = await this.#list<Volume>("volumes", node);
    if (volumes === null) {
      const action =
        `create the app ${app} (if the name is taken, change cluster.name; FLY_ORG chooses the organization)`;
      await this.#workspace.must(action, ["fly", "apps", "create", app]);
    }
    if (volumes === null || volumes.length === 0) return this.#createVolume(node);
    // Fly would attach any of them, and only the operator knows whether one has data.
    if (volumes.length > 1 && await this.machineOf(node) === null) {
      throw new CarillonError(
        "config",
        `Cannot start ${node.name}: its app has the volumes ${
          volumes.map(({ id }) => id).join(", ")
        } and no machine. ` +
          `If the node has never run, destroy all of them, otherwise all but its own: fly volumes destroy VOLUME --app ${app}`,
      );
    }
  }

  async hasVolume(node: DeployNode): Promise<boolean> {
    return (await this.#list<Volume>("volumes", node) ?? []).length > 0;
  }

  /** Destroys the node's machine, volumes, key and invitation. The app keeps its addresses. */
  async empty(node: DeployNode): Promise<void> {
    const machine = await this.machineOf(node);
    if (machine !== null) {
      const command = ["fly", "machine", "destroy", machine.id, "--force", "--app", appOf(node)];
      await this.#workspace.must(`destroy the machine of ${node.name}`, command);
    }
    for (const volume of await this.#list<Volume>("volumes", node) ?? []) await this.#destroy(node, volume);
    // The field's name depends on the release of flyctl.
    const secrets = await this.#list<{ readonly name?: string; readonly Name?: string }>("secrets", node) ??
      [];
    for (const secret of ["NODE_KEY", "INVITATION"]) {
      if (!secrets.some(({ name, Name }) => (name ?? Name) === secret)) continue;
      const command = ["fly", "secrets", "unset", secret, "--app", appOf(node), "--stage"];
      await this.#workspace.must(`delete the secret ${secret} of ${node.name}`, command);
    }
  }

  /** A warning for each host that has several nodes. */
  async sharedHosts(): Promise<string[]> {
    const zones = await this.#zonesOf(this.#workspace.plan.nodes);
    return [...zones.values()].filter((names) => names.length > 1).map((names) =>
      `${
        names.join(" and ")
      } have their volumes on one host, and would be lost together; to move one, stop its machine and run: carillon rollout replace ${
        names.at(-1)
      }`
    );
  }

  /** Each rejected volume stays until the end, which makes Fly choose another host for the next one. */
  async #createVolume(node: DeployNode): Promise<void> {
    const taken = await this.#zonesOf(
      this.#workspace.plan.nodes.filter(({ region }) => region === node.region),
    );
    const path = `${node.name}.toml`;
    const { mounts, vm }: AppFile = parseToml({ path, text: await this.#workspace.read(path) ?? "" });
    const [{ source = "data", initial_size = 10 } = {}, { size, memory } = {}] = [mounts?.[0], vm?.[0]];
    const command = [
      ...["fly", "volumes", "create", source, "--app", appOf(node), "--region", node.region!],
      ...[
        "--size",
        String(parseInt(String(initial_size))),
        "--require-unique-zone",
        "--scheduled-snapshots=false",
      ],
      // So that the host also has room for the machine.
      ...size === undefined ? [] : ["--vm-size", size],
      ...memory === undefined ? [] : ["--vm-memory", String(memory)],
      ...["--yes", "--json"],
    ];
    const action = `create a volume for ${node.name} on a host without another node`;
    const rejected: Volume[] = [];
    try {
      while (rejected.length <= taken.size) {
        const volume = jsonOf<Volume>(action, await this.#workspace.must(action, command));
        if (!taken.has(`${node.region} ${volume.zone}`)) return;
        rejected.push(volume);
      }
      throw new CarillonError(
        "internal",
        `Cannot ${action}: Fly keeps choosing hosts that have one; try again later`,
      );
    } finally {
      for (const volume of rejected) await this.#destroy(node, volume);
    }
  }

  /** The names of the nodes, by the region and zone of their volumes. */
  async #zonesOf(nodes: readonly DeployNode[]): Promise<Map<string, string[]>> {
    const volumes = await Promise.all(nodes.map((node) => this.#list<Volume>("volumes", node)));
    const zones = new Map<string, string[]>();
    for (const [index, { name, region }] of nodes.entries()) {
      for (const key of new Set(volumes[index]?.map(({ zone }) => `${region} ${zone}`))) {
        zones.set(key, [...zones.get(key) ?? [], name]);
      }
    }
    return zones;
  }

  async #destroy(node: DeployNode, { id }: Volume): Promise<void> {
    const command = ["fly", "volumes", "destroy", id, "--app", appOf(node), "--yes"];
    await this.#workspace.must(`destroy the volume ${id} of ${node.name}`, command);
  }

  /** Null if the app does not exist. A failure does not show that, so the list of apps has to confirm it. */
  async #list<T>(what: "machine" | "volumes" | "secrets", node: DeployNode): Promise<readonly T[] | null> {
    const app = appOf(node);
    const action = `ask Fly for the ${what} of ${node.name}`;
    const ran = await this.#workspace.run(["fly", what, "list", "--app", app, "--json"]);
    if (ran.code !== 0) {
      const all = await this.#workspace.must(action, ["fly", "apps", "list", "--json"]);
      if (!jsonOf<{ readonly Name: string }[] | null>(action, all)?.some(({ Name }) => Name === app)) {
        return null;
      }
    }
    return jsonOf<T[] | null>(action, outputOf(action, ran)) ?? [];
  }
}
