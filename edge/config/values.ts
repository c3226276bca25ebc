/** The single-valued settings of one configuration, each looked up as flag, variable, file entry, default. */
import { describeSystemError } from "../runtime/system_errors.ts";
import { isPemText } from "../security/tls/pem.ts";
import { didYouMean } from "../util/suggest.ts";
import { fromHome, read, refuse, type Table } from "./read.ts";
import {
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
    return (kind === "path" && valid !== null ? this.path(key, valid as string) : valid) as ValueOf<Key>;
  }

  /** Resolves a path in the value of `key`. Those of flags and variables stay relative to the working directory. */
  path(key: SettingKey, text: string): string {
    const { home, locate, data } = this.#sources;
    const path = fromHome(text, home);
    if (key === "node.data" && data !== undefined) return data;
    return locate === undefined || isPemText(text) || /^(flag|env) /.test(this.#find(key).origin)
      ? path
      : locate(path);
  }

  /** The value before it is checked. */
  written(key: SettingKey): unknown {
    return this.#find(key).value;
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
      text.startsWith("file:") ? [this.path(key, text.slice(5))] : []
    );
  }

  isGiven(key: SettingKey): boolean {
    return this.#find(key).origin !== "default";
  }

  place(key: SettingKey): string {
    const { origin } = this.#find(key);
    return origin === "default" || origin.startsWith("file") ? key : `${key} (${origin})`;
  }

  origins(): Origin[] {
    return settings.map((setting) => {
      const { value, origin } = this.#find(setting.key);
      return { key: setting.key, value: shown(setting, value, this), origin };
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
    const path = this.path(key, text.slice(5));
    try {
      return this.#sources.readSecret(path);
    } catch (error) {
      refuse(`${key}: ${path} cannot be read (${describeSystemError(error)})`, error);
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

function shown(setting: Setting, value: unknown, values: Values): string {
  if (value === null || value === undefined) return "-";
  if (setting.key.startsWith("tls.") && isPemText(String(value))) return "***";
  if (setting.kind === "path") return values.path(setting.key, String(value));
  if (setting.kind !== "secrets") return String(value);
  return (Array.isArray(value) ? value : [value]).map((text) =>
    /^(file|env):/.test(String(text)) ? text : "***"
  ).join(", ");
}
