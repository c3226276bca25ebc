/** The driver for systemd: shell commands on the node's machine, over ssh unless it is this one. */
import { formatAddress, isLoopback } from "../../config/read.ts";
import { contentDigest } from "../../runtime/copies.ts";
import type { Connection } from "../../runtime/ssh.ts";
import { fileDigest, isOwnHost, type Ran, type RunOptions } from "../../runtime/subprocess.ts";
import { joinPath } from "../../runtime/system.ts";
import { superblockFile } from "../../storage/journal/superblock.ts";
import {
  configFile,
  dropInDirectory,
  invitationOf,
  nodeFilesDirectory,
  secretPaths,
} from "../deploy/files.ts";
import { listenOf, unitLinesOf } from "../deploy/machines.ts";
import { type DeployNode, machineOf, type Plan, portOf, schemeOf, tlsFilesIn } from "../deploy/platform.ts";
import { configPath, dataPath, tlsDirectory, tokenPath, unitFile } from "../deploy/systemd.ts";
import type { Driver, ExecOptions, Location, NodeState } from "./driver.ts";
import { allOf } from "./lock.ts";
import {
  executableDigestName,
  executablePath,
  filesIn,
  type NodeFiles,
  readScript,
  receiptName,
  receiptScript,
  redirectScript,
  requireScript,
} from "./node_files.ts";
import { plaintextVariable } from "../deploy/image.ts";
import { dropInsIn } from "../deploy/own_files.ts";
import { bytesOf, textOf } from "./versions.ts";
import { commandMs, logIn, outputOf, quote, slowMs, type Workspace } from "./workspace.ts";

const programs = "/usr/local/bin";
const tls = tlsFilesIn(tlsDirectory);
/** For each node, what its process was started with: NODE.digest of the files, NODE.own of its drop-in, and NODE.url and NODE.ca, which a new file may change. */
const startedPath = `${dataPath}/.started`;
/** Lists the operator's drop-ins that rollouts have installed. Those of the machine's administrator stay as they are. */
const dropInsPath = `${startedPath}/drop-ins`;
const unitDirectory = "/etc/systemd/system";
const dropInFile = "10-machine.conf";
const shared = ["carillon", configFile, unitFile, secretPaths.token];
/** Checks run concurrently, so nothing may prompt. */
const ssh = ["ssh", "-o", "BatchMode=yes", "-o", "ConnectTimeout=10", "-o", "ServerAliveInterval=10"];

export class SystemdDriver implements Driver {
  readonly keepsRetiredData = true;
  readonly #workspace: Workspace;
  readonly #isHere: boolean;
  /** By machine, the digest of its executable. A check need not send the same one. */
  readonly #executables = new Map<string, string>();
  /** By machine, the last installation. Nodes on one machine share their files. */
  readonly #turns = new Map<string, Promise<unknown>>();

  /** `isHere`: every node that it is given runs on this machine, whatever its address. */
  constructor(workspace: Workspace, isHere: boolean = false) {
    this.#workspace = workspace;
    this.#isHere = isHere;
  }

  async stateOf(node: DeployNode): Promise<NodeState> {
    const script = `systemctl show --property SubState ${unitOf(node)} &&
if [ -d ${dataOf(node)} ]; then echo installed; fi`;
    const said = outputOf(`check ${node.name} on ${machineOf(node)}`, await this.#run(node, script));
    return /^SubState=(running|reload|stop)/m.test(said)
      ? "running"
      : /^installed$/m.test(said)
      ? "stopped"
      : "absent";
  }

  /** A machine's id is confidential, and clones of one image may share it. So it is hashed with the machine's name. */
  async location(): Promise<Location> {
    const machines = new Map(this.#workspace.plan.nodes.map((node) => [machineOf(node), node]));
    const ids = await Promise.all([...machines].map(async ([machine, node]) => {
      const id = /^[\da-f]{32}$/m.exec((await this.#run(node, "cat /etc/machine-id")).stdout)?.[0];
      return id === undefined ? [] : [`${machine}/${contentDigest(bytesOf(`carillon ${id}`)).slice(0, 32)}`];
    }));
    return { description: `on ${[...machines.keys()].join(", ")}`, ids: ids.flat() };
  }

  async isEnabled(node: DeployNode): Promise<boolean> {
    return /^enabled/m.test(await this.#must(node, "check", `systemctl is-enabled ${unitOf(node)} || true`));
  }

  async mayHaveData(node: DeployNode): Promise<boolean> {
    const script = `[ -e ${dataOf(node)}/${superblockFile} ] || echo empty`;
    return !/^empty$/m.test(await this.#must(node, "check", script));
  }

  async isCurrent(node: DeployNode, config?: Uint8Array): Promise<boolean> {
    const said = await this.#must(
      node,
      "check",
      `cat ${startedPath}/${node.name}.digest 2>/dev/null || true
echo "own:$(cat ${startedPath}/${node.name}.own 2>/dev/null):"`,
    );
    return said.includes(await this.#digest(config)) &&
      said.includes(`own:${this.#ownLines(node).join(" ")}:`);
  }

  async filesOf(node: DeployNode): Promise<NodeFiles> {
    const others = {
      [receiptName]: receiptOf(node),
      [configFile]: configPath,
      [unitFile]: `/etc/systemd/system/${unitFile}`,
      [secretPaths.token]: tokenPath,
    };
    const script = readScript(node, { key: `${dataOf(node)}/node.key`, tls: tlsDirectory, others });
    const ran = await this.#run(node, this.#asRoot(node, `CARILLON_TOKEN=\n${script}`));
    // Unlike the tools of other platforms, ssh fails if output is lost, so the end needs no mark.
    const files = filesIn(node, { ...ran, stdout: `${ran.stdout}\nfiles:end` });
    this.#executables.set(machineOf(node), textOf(files.get(executableDigestName)));
    return files;
  }

  async saveReceipt(node: DeployNode, text: string): Promise<void> {
    const { script, input } = receiptScript(text, receiptOf(node));
    outputOf(
      `record the files of ${node.name}`,
      await this.#run(node, this.#asRoot(node, script), { input }),
    );
  }

  async check(nodes: readonly DeployNode[], { isEmpty = false } = {}): Promise<void> {
    await this.#workspace.require(`install ${nodes[0]!.name}`, ["carillon"]);
    const digest = await fileDigest(joinPath(this.#workspace.directory, "carillon"));
    const secrets = await this.#workspace.nodeSecrets();
    const dropIns = await this.#dropIns();
    await allOf(nodes.map(async (node) => {
      const { name } = node;
      const [key, invitation, pair] = [`secrets/${name}.key`, invitationOf(name), this.#pairOf(node)];
      const hasProgram = this.#executables.get(machineOf(node))?.startsWith(digest) === true;
      const files = [
        ...shared.filter((path) => path !== "carillon" || !hasProgram),
        ...(await this.#workspace.present([invitation, key])).slice(0, 1),
        ...pair,
        ...dropIns,
        ...secrets.map((file) => `${secretPaths.node}/${file}`),
      ];
      const moved = Object.fromEntries(pair.map((path, index) => [[tls.ca, tls.key, tls.cert][index], path]));
      await this.#send(node, "install", files, [
        hasProgram ? `ln -s ${executablePath} carillon` : "chmod 755 carillon",
        "chmod -R go= secrets",
        ...isEmpty ? [] : [sameDataScript(node, dropIns)],
        ...(await this.#workspace.unshippedSecrets()).map(requireScript),
        redirectScript(secrets, { ...moved, [tokenPath]: secretPaths.token }),
        `data=${isEmpty ? "data" : dataOf(node)}; key=$data/node.key; join=$data/join.token`,
        `[ -s $key ] || key=${key}; [ ! -f ${invitation} ] || join=${invitation}`,
        `[ -f $key ] || [ -f $join ] ||
  { echo "its private key is missing; copy node.key from its data directory to ${key}" >&2; exit 1; }`,
        // The unit may allow plain HTTP, and the check does not run in it.
        `if grep -q '^Environment=.*${plaintextVariable}=on' ${
          [unitFile, ...dropIns].map(quote).join(" ")
        }; then
  export ${plaintextVariable}=on
fi`,
        `./carillon config check --config ${configFile} --node.name ${name} --node.data $data --node.key $key --node.join $join --listen.token file:${secretPaths.token}`,
      ]);
    }));
  }

  async crashOf(node: DeployNode): Promise<string | null> {
    if (await this.stateOf(node) === "running") return null;
    const script = `journalctl --unit ${unitOf(node)} --lines 20 --output cat --no-pager`;
    return logIn(await this.#run(node, this.#asRoot(node, script)));
  }

  async install(node: DeployNode): Promise<void> {
    const { name } = node;
    const [data, key, invitation] = [dataOf(node), `secrets/${name}.key`, invitationOf(name)];
    const pair = this.#pairOf(node);
    const secrets = (await this.#workspace.nodeSecrets()).map((file) => `${secretPaths.node}/${file}`);
    // An invited node creates its own key.
    const identity = (await this.#workspace.present([invitation, key])).slice(0, 1);
    const dropIns = await this.#dropIns();
    // A node gets no other node's key, and not the CA's.
    await this.#send(node, "install", [...shared, ...dropIns, ...identity, ...pair, ...secrets], [
      `id carillon >/dev/null 2>&1 ||
  useradd --system --user-group --home-dir ${dataPath} --no-create-home --shell /usr/sbin/nologin carillon`,
      `install -d -m 755 ${nodeFilesDirectory} ${dataPath} ${startedPath}`,
      `install -d -m 700 ${data}`,
      // An existing key is kept, because "carillon init --rotate" may have changed it.
      `if [ -f ${key} ] && [ ! -s ${data}/node.key ]; then install -m 600 ${key} ${data}/node.key; fi`,
      `if [ -f ${invitation} ]; then install -m 600 ${invitation} ${data}/join.token; fi`,
      // Also for files from elsewhere: a key that root has created, or the data of a node that was run in another way.
      // A running node may delete a file meanwhile.
      `chown -R carillon:carillon ${data} || chown -R carillon:carillon ${data}`,
      `rm -f ${startedPath}/${name}.digest`,
      ...secrets.map((path) => put(path, `${nodeFilesDirectory}/${path.split("/").at(-1)}`, 640)),
      put(secretPaths.token, tokenPath, 640),
      ...this.#putPair(node),
      put("carillon", `${programs}/carillon`, 755),
      put(configFile, configPath, 640),
      put(unitFile, `/etc/systemd/system/${unitFile}`, 644),
      ...this.#putDropIn(node),
      ...putDropIns(dropIns),
      "systemctl daemon-reload",
      `systemctl enable ${unitOf(node)}`,
    ]);
  }

  async restart(node: DeployNode): Promise<void> {
    const record = `${startedPath}/${node.name}`;
    const script = `umask 022 && systemctl restart ${unitOf(node)} && echo ${
      quote(this.#urlOf(node))
    } > ${record}.url &&
echo ${this.#workspace.plan.shipsCertificates ? tls.ca : ""} > ${record}.ca &&
echo ${quote(this.#ownLines(node).join(" "))} > ${record}.own &&
echo ${await this.#digest()} > ${record}.digest`;
    await this.#must(node, "start", script);
  }

  async amend(node: DeployNode): Promise<void> {
    const record = `echo ${await this.#digest()} > ${startedPath}/${node.name}.digest`;
    await this.#send(node, "update", [configFile], [put(configFile, configPath, 640), record]);
  }

  async sendClusterId(nodes: readonly DeployNode[], id: string): Promise<void> {
    await allOf(nodes.map(async (node) => {
      const said = await this.#must(node, "check", `grep -q ${id} ${configPath} || echo lacking`);
      if (/^lacking$/m.test(said) && await this.isCurrent(node)) await this.amend(node);
    }));
  }

  sendCertificate(node: DeployNode): Promise<void> {
    return this.#send(node, "renew the certificate of", this.#pairOf(node), this.#putPair(node));
  }

  /** The token is never an argument, because every user of a machine can read those. */
  async exec(
    node: DeployNode,
    script: string,
    { isAttached = false, stream }: ExecOptions = {},
  ): Promise<Ran> {
    const setUp = `export PATH=${programs}:$PATH CARILLON_TOKEN CARILLON_URL CARILLON_ALLOW_HTTP=1
CARILLON_URL=$(cat ${startedPath}/${node.name}.url 2>/dev/null) || CARILLON_URL=${quote(this.#urlOf(node))}
ca=$(cat ${startedPath}/${node.name}.ca 2>/dev/null) || ca=${
      this.#workspace.plan.shipsCertificates ? tls.ca : ""
    }
[ ! -f "$ca" ] || export CARILLON_CA=$ca`;
    if (!isAttached) {
      // Until it is installed again, a node has its previous token.
      const rooted = `${setUp}\nCARILLON_TOKEN=$(cat ${tokenPath}); export TMPDIR=/run\n${script}`;
      return await this.#run(node, this.#asRoot(node, rooted), { limitMs: commandMs, stream });
    }
    // An operator's command needs no root. `read` leaves the rest of the input to it.
    const input = `${(await this.#workspace.read(secretPaths.token))?.trim() ?? ""}\n`;
    return await this.#run(node, `${setUp}\nread -r CARILLON_TOKEN\n${script}`, { input, isAttached });
  }

  async retire(node: DeployNode): Promise<void> {
    const [unit, data] = [unitOf(node), dataOf(node)];
    const script = `set -e
if [ -f /etc/systemd/system/${unitFile} ]; then systemctl stop ${unit}; systemctl disable ${unit}; fi
rm -f ${["digest", "own", "url", "ca"].map((kind) => `${startedPath}/${node.name}.${kind}`).join(" ")} ${
      receiptOf(node)
    } /etc/systemd/system/${unit}.service.d/${dropInFile}
if [ -d ${data} ]; then mv ${data} ${data}.retired-$(date +%Y%m%d%H%M%S); fi`;
    await this.#must(node, "retire", script);
  }

  logOf(node: DeployNode): string {
    return `${this.#isLocal(node) ? "" : `ssh ${machineOf(node)} `}journalctl --unit ${unitOf(node)}`;
  }

  async #digest(config?: Uint8Array): Promise<string> {
    return await this.#workspace.digestOf([...shared, ...await this.#dropIns()], config);
  }

  #dropIns(): Promise<string[]> {
    return dropInsIn(this.#workspace.directory);
  }

  /** The CA, the TLS key and the certificate, if they come from the directory. */
  #pairOf(node: DeployNode): string[] {
    const own = `${secretPaths.tls}/${
      this.#isHere ? node.name : certificateHolder(node, this.#workspace.plan)
    }`;
    return this.#workspace.plan.shipsCertificates ? [secretPaths.ca, `${own}.key`, `${own}.crt`] : [];
  }

  #putPair(node: DeployNode): string[] {
    const [ca, key, cert] = this.#pairOf(node);
    if (ca === undefined) return [];
    return [
      `install -d -m 755 ${tlsDirectory}`,
      put(ca, tls.ca, 644),
      put(key!, tls.key, 640),
      put(cert!, tls.cert, 644),
    ];
  }

  #ownLines(node: DeployNode): string[] {
    return unitLinesOf(node, this.#workspace.plan);
  }

  #putDropIn(node: DeployNode): string[] {
    const directory = `/etc/systemd/system/${unitOf(node)}.service.d`;
    const [path, lines] = [`${directory}/${dropInFile}`, this.#ownLines(node)];
    if (lines.length === 0) return [`rm -f ${path}`];
    const text = [
      "# Written by each rollout. A file with a higher number overrides it.",
      "[Service]",
      ...lines,
    ];
    return [
      `install -d -m 755 ${directory}`,
      `echo ${quote(text.join("\n"))} > drop-in`,
      put("drop-in", path, 644),
    ];
  }

  /** Where the node's machine reaches it. A certificate from a public CA does not list localhost. */
  #urlOf(node: DeployNode): string {
    const plan = { ...this.#workspace.plan, listen: listenOf(node, this.#workspace.plan) };
    const { isTls, shipsCertificates, listen } = plan;
    const isBound = listen !== null && !["", "::", "0.0.0.0"].includes(listen.host);
    if (isTls && (!shipsCertificates || isBound)) return node.http;
    const { hostname } = new URL(node.http);
    const loopback = isLoopback(hostname.replace(/^\[|\]$/g, "")) ? hostname : "localhost";
    return `${schemeOf(plan)}://${isBound ? formatAddress(listen) : `${loopback}:${portOf(node, plan)}`}`;
  }

  /** Runs the steps as root, in a temporary directory with the files. /tmp may forbid executables. */
  async #send(
    node: DeployNode,
    action: string,
    files: readonly string[],
    steps: readonly string[],
  ): Promise<void> {
    await this.#workspace.require(`${action} ${node.name}`, files);
    const script = [
      "set -eu",
      `here=$(mktemp -d ${programs}/.carillon.XXXXXX)`,
      `trap 'rm -rf "$here"' EXIT; trap 'exit 1' HUP INT TERM PIPE`,
      'cd "$here"',
      "tar -xof -",
      ...steps,
    ].join("\n");
    const pipeline = (connection: Connection): string[] => {
      const receive = this.#commandFor(node, this.#asRoot(node, script), connection);
      return ["sh", "-c", `tar -chf - ${files.map(quote).join(" ")} | ${receive.map(quote).join(" ")}`];
    };
    const machine = machineOf(node);
    const turn = (this.#turns.get(machine) ?? Promise.resolve()).then(() =>
      this.#workspace.runFor(this.#isLocal(node) ? null : machine, pipeline, { limitMs: slowMs })
    );
    this.#turns.set(machine, turn);
    outputOf(`${action} ${node.name} on ${machine}`, await turn);
  }

  async #must(node: DeployNode, action: string, script: string): Promise<string> {
    const ran = await this.#run(node, this.#asRoot(node, script), { limitMs: commandMs });
    return outputOf(`${action} ${node.name} on ${machineOf(node)}`, ran);
  }

  #run(node: DeployNode, script: string, options?: RunOptions): Promise<Ran> {
    const machine = this.#isLocal(node) ? null : machineOf(node);
    return this.#workspace.runFor(
      machine,
      (connection) => this.#commandFor(node, script, connection),
      options,
    );
  }

  /** Only on this machine can sudo ask for a password. */
  #asRoot(node: DeployNode, script: string): string {
    const sudo = this.#isLocal(node) ? "sudo" : "sudo -n";
    return `set -- sh -c ${quote(script)}; [ "$(id -u)" = 0 ] || set -- ${sudo} "$@"; exec "$@"`;
  }

  #commandFor(node: DeployNode, script: string, { options }: Connection): string[] {
    return this.#isLocal(node)
      ? ["sh", "-c", script]
      : [...ssh, ...options, machineOf(node), `sh -c ${quote(script)}`];
  }

  #isLocal(node: DeployNode): boolean {
    return this.#isHere || isOwnHost(machineOf(node));
  }
}

/** Nodes on one machine read the same certificate. That of the last one was issued for the names of all. */
export function certificateHolder(node: DeployNode, { nodes }: Plan): string {
  return nodes.findLast((other) => machineOf(other) === machineOf(node))?.name ?? node.name;
}

/** Installs these drop-ins, and removes those of earlier rollouts. */
export function putDropIns(paths: readonly string[]): string[] {
  return [
    `for old in $(cat ${dropInsPath} 2>/dev/null); do [ -f "$old" ] || rm -f "${unitDirectory}/$old"; done`,
    paths.length === 0 ? `rm -f ${dropInsPath}` : `echo ${paths.join(" ")} > ${dropInsPath}
install -d -m 755 ${unitDirectory}/${dropInDirectory}`,
    ...paths.map((path) => put(path, `${unitDirectory}/${path}`, 644)),
  ];
}

/** Fails if the new unit, in the current directory, would take the node to a data directory without its data. */
function sameDataScript({ name }: DeployNode, dropIns: readonly string[]): string {
  const pattern = `s/^[^#;]*--node[.]data[ =]*"\\{0,1\\}\\([^"[:space:]]*\\).*/\\1/p`;
  return `named() { cat "$@" 2>/dev/null | sed -n ${quote(pattern)} | tail -n 1 | sed s/%i/${name}/g; }
old=$(cd ${unitDirectory} 2>/dev/null && named ${unitFile} $(cat ${dropInsPath} 2>/dev/null)) || old=
new=$(named ${[unitFile, ...dropIns].join(" ")})
[ ! -e "$old/${superblockFile}" ] || [ -e "$new/${superblockFile}" ] || {
  echo "its data is in $old, and the unit would start it empty in $new. Stop it and move the data, or keep its ExecStart in a drop-in" >&2
  exit 2
}`;
}

function unitOf({ name }: DeployNode): string {
  return `carillon@${name}`;
}

function receiptOf({ name }: DeployNode): string {
  return `${startedPath}/${name}.receipt`;
}

function dataOf({ name }: DeployNode): string {
  return `${dataPath}/${name}`;
}

/** Replaces a file atomically: a running node reloads some, and keeps the executable that it was started with. */
function put(source: string, target: string, mode: 640 | 644 | 755): string {
  const next = quote(`${target}.new`);
  return `install -o root -g ${mode === 640 ? "carillon" : "root"} -m ${mode} ${
    quote(source)
  } ${next}; mv ${next} ${quote(target)}`;
}
