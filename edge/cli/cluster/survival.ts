/** Shows what groups survive, and what a change would cost them. The node computes both. */
import type { Admin, ChangeOptions, ClusterConfig, GroupConfig } from "../../admin/api.ts";
import { survivalText } from "../../cluster/regions/text.ts";
import type { Call } from "../command.ts";

type Submit = (admin: Admin, options: ChangeOptions) => Promise<ClusterConfig>;

/** For a change of roles: prints the warnings of its dry run before it is submitted. */
export function warnedFirst({ output }: Pick<Call, "output">, submit: Submit): Submit {
  return async (admin, options) => {
    const told = new Set<string>();
    const warn = async (config: ClusterConfig): Promise<ClusterConfig> => {
      for (const { text } of config.warnings ?? []) {
        if (!told.has(text)) await output.note(`warning: ${text}`);
        told.add(text);
      }
      return config;
    };
    const planned = await warn(await submit(admin, { ...options, dryRun: true }));
    return options.dryRun ? planned : await warn(await submit(admin, options));
  };
}

/** Scripts count columns, so only a terminal gets this one. */
export function survivalHeading({ human }: Call["output"]): string[] {
  return human ? ["SURVIVES"] : [];
}

export function survivalCell(
  { human }: Call["output"],
  survival: GroupConfig["survival"],
): (string | null)[] {
  return human ? [survival === undefined ? null : survivalText(survival)] : [];
}
