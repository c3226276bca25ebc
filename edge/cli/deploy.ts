/**
 * carillon deploy …: generates the files that run a cluster on a platform, and prints the commands to run without
 * running them.
 */
import { checkSafety } from "../config.ts";
import { isDirectory, joinPath, readTextIfThere } from "../runtime/system.ts";
import { type Call, exits } from "./command.ts";
import { type Addition, additionOf, type LivePolicies, withAdded } from "./deploy/added.ts";
import { backupDirectoriesOf, checkBackupDirectories } from "./deploy/backup_directories.ts";
import { withBackups } from "./deploy/backups.ts";
import { certificatesOf } from "./deploy/certificates.ts";
import { type Cluster, clusterOf, loadAsNode } from "./deploy/cluster.ts";
import { compose } from "./deploy/compose.ts";
import { configText } from "./deploy/config_text.ts";
import { docker } from "./deploy/docker.ts";
import { bring, bringTo, commandHere, ownProgram, type Program } from "./deploy/executable.ts";
import {
  addedFile,
  addScriptOf,
  cliFile,
  configFile,
  secretPaths,
  secretsDirectory,
} from "./deploy/files.ts";
import { fly } from "./deploy/fly.ts";
import { imageIn } from "./deploy/kept_image.ts";
import { kubernetes } from "./deploy/kubernetes.ts";
import { layoutNotes } from "./deploy/layout_notes.ts";
import { checkPlainText } from "./deploy/plain_text.ts";
import type { Plan, Platform } from "./deploy/platform.ts";
import { monitoringFiles, scrapesName, withAllTargets } from "./deploy/prometheus.ts";
import { Regeneration } from "./deploy/regeneration.ts";
import { scriptsOf } from "./deploy/scripts.ts";
import { nodeKeysOf, writeSecrets } from "./deploy/secrets.ts";
import { systemd } from "./deploy/systemd.ts";
import { plainHttpNotes } from "./deploy/tls.ts";
import { tokensOf } from "./deploy/tokens.ts";
import { compareFiles, keepReplaced, writeFiles } from "./deploy/write.ts";
import { word } from "./failure.ts";
import { clusterIdIn, withClusterId } from "./rollout/cluster_id_line.ts";

/** Contents by name. */
type Files = Readonly<Record<string, string>>;

export const platforms: Readonly<Record<string, Platform>> = { systemd, docker, compose, kubernetes, fly };

export async function deploy(call: Call, policies?: LivePolicies): Promise<number> {
  const { command, output } = call;
  const name = command.words[1]!;
  const platform = platforms[name]!;
  const directory = call.text("out") ?? `deploy/${name}`;
  const listed = await withBackups(call, await clusterOf(call, platform, directory), directory);
  const keys = await nodeKeysOf(listed, directory);
  const tokens = await tokensOf(listed, platform, directory);
  const configured = { ...listed, nodes: keys.nodes, credentials: tokens.credentials };
  const before = await withAdded(configured, directory);
  const addition = await additionOf(call, platform, before, directory, policies);
  const cluster = addition?.cluster ?? before;
  const isTls = cluster.tls.files !== null;
  // Later runs find the generated configuration, so they need no flags that describe the cluster.
  const later = commandLine(call, ["out", "image"]);
  const absent = await missing(cluster, directory);
  if (absent.length > 0 && (call.on("renew") || call.on("tls") || addition !== null)) call.fail(absent[0]!);
  const certificates = await certificatesOf(cluster, platform, {
    directory,
    renews: call.on("renew"),
    toRenew: `${later} --renew`,
  });
  const config = cluster.isOwn
    ? cluster.file!.text
    : await withIdOf(directory, configText(configured, { platform: name, token: platform.token }));
  // Run a node's startup checks before writing anything.
  const loaded = loadAsNode({ path: cluster.file?.path ?? joinPath(directory, configFile), text: config });
  checkSafety({ ...loaded, plaintext: true }, false);
  const program = await ownProgram();
  const image = call.text("image") ?? (name === "systemd" ? null : await imageIn(directory));
  const plan: Plan = {
    ...cluster,
    command: commandHere(program),
    image: image === "none" ? null : image,
    backupDirectories: backupDirectoriesOf(loaded),
    isTls,
    shipsCertificates: cluster.tls.certificates !== "elsewhere",
  };
  checkPlainText(plan);
  const scrapes = await readTextIfThere(joinPath(directory, scrapesName)) ?? "";
  const filesOf = (plan: Plan): Files => ({
    ...platform.files(plan),
    ...scriptsOf(plan),
    ...monitoringFiles(plan, platform, tokens.hasMetricsToken, scrapes),
    ".gitignore": `# Keys and tokens, and the executable.\n/${secretsDirectory}/\n/carillon\n`,
    ".gitattributes":
      "# With CRLF, the scripts would fail, and each clone would restart the nodes.\n* text=auto eol=lf\n",
  });
  // Operators add their Alertmanager to this file.
  const extended = addition === null ? null : withAllTargets(scrapes, plan, platform);
  const regeneration = await Regeneration.of(directory);
  const generated = { ...!cluster.isOwn && { [configFile]: config }, ...filesOf(plan) };
  const planBefore = { ...plan, nodes: before.nodes, regions: before.regions };
  const earlier = addition === null ? {} : {
    ...await regeneration.carried(filesOf(planBefore), planBefore),
    [addedFile]: await readTextIfThere(joinPath(directory, addedFile)) ?? "",
    ...extended !== null && { [scrapesName]: scrapes },
    // A repeated command restores the script that it prints.
    [addScriptOf(addition.region)]: "",
  };
  const files = {
    ...(cluster.isOwn && config === await readTextIfThere(cluster.file!.path)
      ? {}
      : { [configFile]: config }),
    // An added region leaves the files that it does not affect as they are, edited or not.
    ...differing({
      ...await regeneration.carried(generated, plan),
      ...extended !== null && { [scrapesName]: extended },
      ...addition !== null && { [addedFile]: addition.text },
    }, earlier),
  };
  await checkBackupDirectories(loaded, { platform: name, directory }, files);
  const edits = await regeneration.notes(files, generated, plan);
  if (call.on("print")) return await print(call, files, edits);

  const again = commandLine(call, (command.flags ?? []).map(({ name }) => name));
  const compared = await compareFiles(directory, files, { force: call.on("force"), again, earlier });
  // Write the secrets first: a configuration is useless without the private keys that it lists.
  const hidden = await writeSecrets(directory, [
    ...keys.files,
    ...tokens.files,
    ...certificates.files,
    ...cluster.settingFiles,
  ]);
  const aside = await keepReplaced(directory, compared);
  const written = [...await writeFiles(directory, compared), ...hidden];
  await regeneration.save(Object.fromEntries(Object.entries(generated).filter(([name]) => name in files)));
  const notes = [
    ...edits,
    ...edits.length > 0 && aside !== null ? [`the replaced files are in ${aside}`] : [],
    ...cluster.notes,
    ...image === null || call.text("image") !== undefined
      ? []
      : [`the image is still ${image}; to upgrade, name another with --image`],
    ...layoutNotes(cluster, {
      directory,
      anew: commandLine(call, ["name", "hosts", "no-tls", "out", "image"]),
      namesRegions: call.text("regions") !== undefined,
    }),
    ...platform.notesOf?.(plan) ?? [],
    ...keys.notes,
    ...tokens.notes,
    ...absent.length > 0 ? absent : certificates.notes,
    ...isTls || call.on("no-tls") ? [] : plainHttpNotes(cluster.nodes, later),
    ...loaded.warnings,
  ];
  const commands = commandsOf(plan, platform, { program, directory, addition });
  const urls = platform.urlsOf?.(plan) ?? plan.nodes.map(({ http }) => http);
  const restore = loaded.backup === undefined ? null : `carillon rollout restore --dir ${word(directory)}`;
  if (output.format !== "text") {
    const nodes = cluster.nodes.map(({ keys: _, ...node }) => node);
    await output.json({
      cluster: cluster.name,
      nodes,
      directory,
      files: written,
      notes,
      commands,
      urls,
      ...restore !== null && { restore },
    });
    return exits.fine;
  }
  await output.note(described(cluster));
  for (const note of notes) await output.note(`${output.paint("yellow", "!", "stderr")} ${note}`);
  for (const { path, state, isSecret, purpose } of written) {
    const remark = isSecret ? `   (${purpose ?? "secret: never commit it"})` : "";
    await output.note(`${state.padEnd(9)} ${path}${remark}`);
  }
  await output.note("\nreview and adjust the files, then run:\n");
  await output.line(commands.join("\n"));
  const inside = (name: string): string => word(joinPath(directory, name));
  if (plan.regions.length > 0) await output.note(`\nto see the regions: sh ${inside(cliFile)} regions ls`);
  await output.note(`\nlater:\n${laterCommands(plan, directory).join("\n")}`);
  if (restore !== null) {
    await output.note(`\nto restore the cluster after a disaster, or with --region one region:\n${restore}`);
  }
  const hasApp = cluster.credentials.some(({ name }) => name === "app");
  const needs = [
    ...hasApp ? [`the token in ${inside(secretPaths.app)}`] : [],
    ...plan.shipsCertificates ? [`the CA ${inside(secretPaths.ca)}`] : [],
  ];
  await output.note(
    `\nclients connect to${needs.length === 0 ? "" : ` this, with ${needs.join(" and ")}`}:\n${urls.join()}`,
  );
  return exits.fine;
}

/** Without the directory's `cluster.id`, nodes on empty volumes would begin a new cluster. */
async function withIdOf(directory: string, config: string): Promise<string> {
  const id = clusterIdIn(await readTextIfThere(joinPath(directory, configFile)) ?? "");
  return id === undefined || clusterIdIn(config) !== undefined ? config : withClusterId(config, id);
}

/** Words in capitals are placeholders. */
function laterCommands({ shipsCertificates, regions }: Plan, directory: string): string[] {
  const rollout = (words: string): string => `carillon rollout ${words} --dir ${word(directory)}`;
  return [
    "  to upgrade:              run the commands above with the new release",
    ...shipsCertificates ? [`  to renew certificates:   ${rollout("renew")}`] : [],
    `  to replace a machine:    ${rollout("replace NODE")}`,
    `  to add a machine:        ${rollout("up --add MACHINE")}`,
    `  to remove a machine:     ${rollout("up --remove MACHINE")}`,
    ...regions.length > 0 ? [`  to add a region:         ${rollout("add-region REGION")}`] : [],
  ];
}

function differing(files: Files, earlier: Files): Files {
  return Object.fromEntries(Object.entries(files).filter(([name, text]) => text !== earlier[name]));
}

function commandsOf(
  plan: Plan,
  platform: Platform,
  { program, directory, addition }: {
    readonly program: Program;
    readonly directory: string;
    readonly addition: Addition | null;
  },
): string[] {
  if (plan.regions.length === 0) {
    return [
      ...plan.image === null ? bring(program, directory) : [`cd ${word(directory)}`],
      ...platform.steps(plan),
    ];
  }
  const run = (script: string): string => `sh ${word(joinPath(directory, script))}`;
  // The new nodes get the executable that is there already, which is the one that the others run.
  if (addition !== null) return [run(addScriptOf(addition.region))];
  return [
    ...plan.image === null ? bringTo(program, directory) : [],
    ...platform.stepsBefore?.(plan, directory) ?? [],
    run("up.sh"),
  ];
}

/** The command that was run, with only these of its flags. */
function commandLine(call: Call, flags: readonly string[]): string {
  const given = flags.flatMap((name) => {
    const value = call.text(name);
    return value !== undefined ? [`--${name} ${word(value)}`] : call.on(name) ? [`--${name}`] : [];
  });
  return ["carillon", ...call.command.words, ...given].join(" ");
}

/** Warns if the secrets are absent, as they are in a fresh clone of the generated files. */
async function missing({ isOwn }: Cluster, directory: string): Promise<string[]> {
  const path = joinPath(directory, secretsDirectory);
  if (!isOwn || await isDirectory(path)) return [];
  return [`there is no ${path}: copy it from where the files were first generated`];
}

async function print({ output }: Call, files: Files, notes: readonly string[]): Promise<number> {
  for (const note of notes) await output.note(`${output.paint("yellow", "!", "stderr")} ${note}`);
  if (output.format !== "text") {
    await output.json({ files: Object.entries(files).map(([name, text]) => ({ name, text })) });
    return exits.fine;
  }
  await output.note("nothing was written; keys of new nodes and hashes of new tokens are examples");
  for (const [name, text] of Object.entries(files)) {
    await output.line(`${output.paint("bold", `==> ${name} <==`)}\n${text}`);
  }
  return exits.fine;
}

function described({ name, nodes, file }: Cluster): string {
  const origin = file === null ? "a new cluster" : `the cluster of ${file.path}`;
  return `${origin}, "${name}", with the node${nodes.length === 1 ? "" : "s"} ${
    nodes.map((node) => node.name).join(", ")
  }`;
}
