/** The single-valued settings of one configuration, each looked up as flag, variable, file entry, default. */
import { durationWarnings } from "../../services/call/arguments/duration.ts";
import { describeSystemError } from "../runtime/system_errors.ts";
import { isPemText } from "../security/tls/pem.ts";
import { didYouMean, suggest } from "../util/suggest.ts";
import { fromHome, read, refuse, type Table } from "./read.ts";
import {
  clientVariables,
  type Setting,
  type SettingKey,
  settings,
  settingsByKey,
  type ValueOf,
  variableOf,
} from "./settings.ts";
import type { ConfigSources, Origin } from "./sources.ts";

/** Maximum secrets per list. A rotation needs two, so a longer list means that old ones were not removed. */
const secretsMax = 8;

export class Values {
  readonly #sources: ConfigSources;
  readonly #file: Table;
  readonly #derived = new Map<string, { readonly value: string; readonly origin: string }>();

  constructor(sources: ConfigSources, file: Table) {
    this.#sources = sources;
    this.#file = file;
    const known = Object.keys(settingsByKey);
    for (const key of sources.flags.keys()) {
      if (!known.includes(key)) refuse(`--${key}: there is no such setting${didYouMean(key, known)}`);
    }
  }

  /**
   * Sets a value that the rest of the configuration suggests. It replaces the default, and is
   * overridden by everything else.
   */
  deriveDefault(key: SettingKey, value: string, origin: string): void {
    this.#derived.set(key, { value, origin });
  }

  /** Throws `config` if the value is invalid. */
  get<Key extends SettingKey>(key: Key): ValueOf<Key> {
    const { value } = this.#find(key);
    const { kind, schema } = settingsByKey[key];
    const valid = value === null ? null : read<unknown>(schema, value, this.place(key));
    return (kind === "path" && valid !== null
      ? fromHome(valid as string, this.#sources.home)
      : valid) as ValueOf<Key>;
  }

  /**
   * One secret or several, without duplicates. `file:PATH` and `env:NAME` refer to a secret; any other text is the
   * secret itself.
   */
  secrets(key: SettingKey): readonly string[] {
    const secrets = this.#secretTexts(key).map((text) => this.#follow(text, key));
    if (secrets.includes("")) refuse(`${this.place(key)}: the secret is empty`);
    return [...new Set(secrets)];
  }

  /** The files that the secrets are read from. */
  secretFiles(key: SettingKey): readonly string[] {
    return this.#secretTexts(key).flatMap((text) =>
      text.startsWith("file:") ? [fromHome(text.slice(5), this.#sources.home)] : []
    );
  }

  isGiven(key: SettingKey): boolean {
    return this.#find(key).origin !== "default";
  }

  place(key: SettingKey): string {
    const { origin } = this.#find(key);
    return origin === "default" || origin.startsWith("file") ? key : `${key} (${origin})`;
  }

  durationWarnings(): string[] {
    return settings.flatMap(({ key, isDuration }) =>
      isDuration ? durationWarnings(this.#find(key).value, this.place(key)) : []
    );
  }

  origins(): Origin[] {
    return settings.map((setting) => {
      const { value, origin } = this.#find(setting.key);
      return { key: setting.key, value: shown(setting, value, this.#sources.home), origin };
    });
  }

  /** Error messages do not repeat the secrets. */
  #secretTexts(key: SettingKey): readonly string[] {
    const { value } = this.#find(key);
    if (value === null) return [];
    const texts: readonly unknown[] = Array.isArray(value) ? value : [value];
    if (texts.length === 0 || texts.length > secretsMax) {
      refuse(`${this.place(key)}: it must be a string or a list of 1 to ${secretsMax} strings`);
    }
    return texts.map((text) =>
      typeof text === "string" && text !== ""
        ? text
        : refuse(`${this.place(key)}: each must be a non-empty string`)
    );
  }

  #follow(text: string, key: SettingKey): string {
    if (text.startsWith("env:")) {
      const name = text.slice(4);
      return this.#sources.environment[name] ?? refuse(`${key}: the variable ${name} is not set`);
    }
    if (!text.startsWith("file:")) return text;
    try {
      return this.#sources.readSecret(fromHome(text.slice(5), this.#sources.home));
    } catch (error) {
      refuse(`${key}: ${text.slice(5)} cannot be read (${describeSystemError(error)})`, error);
    }
  }

  #find(key: SettingKey): { readonly value: unknown; readonly origin: string } {
    const flag = this.#sources.flags.get(key);
    if (flag !== undefined) return { value: flag, origin: `flag --${key}` };
    const variable = variableOf(key);
    const text = this.#sources.environment[variable];
    if (text !== undefined && text !== "") return { value: text, origin: `env ${variable}` };
    const [section, name] = key.split(".") as [string, string];
    const written = (this.#file[section] as Table | undefined)?.[name];
    if (written !== undefined) return { value: written, origin: `file ${this.#sources.file!.path}` };
    return this.#derived.get(key) ??
      { value: settingsByKey[key].fallback, origin: "default" };
  }
}

function shown(setting: Setting, value: unknown, home: string | undefined): string {
  if (value === null || value === undefined) return "-";
  if (setting.key.startsWith("tls.") && isPemText(String(value))) return "***";
  if (setting.kind === "path") return fromHome(String(value), home);
  if (setting.kind !== "secrets") return String(value);
  return (Array.isArray(value) ? value : [value]).map((text) =>
    /^(file|env):/.test(String(text)) ? text : "***"
  ).join(", ");
}

/**
 * Warns about unknown `CARILLON_` variables. They are not errors, because Kubernetes sets CARILLON_PORT for
 * any service of that name.
 */
export function unknownVariables(environment: ConfigSources["environment"]): string[] {
  const known = [...settings.map((setting) => variableOf(setting.key)), ...clientVariables];
  return Object.keys(environment)
    .filter((name) => name.startsWith("CARILLON_") && !known.includes(name))
    .map((name) => {
      // Compared without the prefix that all share, which would make any two short names look alike.
      const candidate = suggest(name.slice(9), known.map((other) => other.slice(9)));
      return `the variable ${name} is unknown and ignored${
        candidate === null ? "" : `; did you mean "CARILLON_${candidate}"?`
      }`;
    });
}
