/** The operator's machine, on which the life test types its commands. */
import type { ClusterConfig } from "../../../edge/admin/api.ts";
import { elapse, until } from "../../harness/until.ts";
import type { Host } from "./hosts.ts";

export const secrets = "deploy/systemd/secrets";
export const aws = { AWS_ACCESS_KEY_ID: "operator", AWS_SECRET_ACCESS_KEY: "not-a-real-secret" };
export const backups = "'s3://backups/{region}'";

export class Operator {
  readonly host: Host;
  url = "";

  constructor(host: Host) {
    this.host = host;
  }

  async type(script: string): Promise<string> {
    const began = performance.now();
    const { code, output } = await this.host.run(script, aws);
    if (process.env["TEST_VERBOSE"]) {
      console.log(`$ ${script}\n${output.slice(0, 10_000)}(${Math.round(performance.now() - began)} ms)`);
    }
    if (code !== 0) throw new Error(`${script} exited with ${code}:\n${output}`);
    return output;
  }

  /** The environment of a client. */
  as(token: string): string {
    return `export CARILLON_URL=${this.url} CARILLON_CA=${secrets}/tls/ca.crt CARILLON_TOKEN=$(cat ${token})`;
  }

  carillon(words: string, token = `${secrets}/token`): Promise<string> {
    return this.type(`${this.as(token)}\ncarillon ${words}`);
  }

  async json<T>(words: string): Promise<T> {
    return JSON.parse(await this.carillon(`${words} --json 2>/dev/null`));
  }

  /** Waits for a complete backup of a later time than now, and returns that time. */
  nextBackup(): Promise<number> {
    const sinceMs = Date.now();
    return until("a new backup is complete", async () => {
      await elapse(2_000, "each check starts several processes");
      const listed = await this.json<{ backups: { at: string; complete: boolean }[] }>(
        `backup ls ${backups} --endpoint http://s3:9000`,
      );
      const times = listed.backups.filter(({ complete }) => complete).map(({ at }) => Date.parse(at));
      return Math.max(...times) > sinceMs && Math.max(...times);
    }, 90_000);
  }

  /** What must be as before. Ids and the choice among equal nodes may differ. */
  async placement(): Promise<unknown> {
    const regions = await this.json<ClusterConfig["regions"]>("regions ls");
    const global = await this.json<ClusterConfig["global"]>("global ls");
    return {
      regions: regions!.map(({ name, policy, keys, survives }) => ({ name, policy, keys, survives })),
      storedIn: regions!.filter(({ policy }) => policy?.survive === "node").map(({ storedIn }) => storedIn),
      global: [global?.keys, global?.survives, global?.localIn?.toSorted()],
    };
  }
}

/** The first line of the output that has this command, from the command on. */
export function printed(output: string, command: RegExp): string {
  const found = new RegExp(`${command.source}.*`, "m").exec(output);
  if (found === null) throw new Error(`No command like ${command} was printed:\n${output}`);
  return found[0];
}
