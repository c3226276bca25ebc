/**
 * Recognizes the cron expressions of other schedulers that have another meaning here. They are refused, but a stored
 * schedule keeps its times, and is listed with a warning. Amazon's six fields begin with the minute and end with the year. Amazon and Quartz need a `?` in
 * one of the two day fields, and number the weekdays from Sunday as 1.
 */
const weekdays = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

/** Why the expression may not run when its author expects, and what to write instead. */
export function dialectWarning(cron: string): string | undefined {
  const fields = cron.trim().split(/\s+/);
  const given = `the cron expression "${fields.join(" ")}"`;
  const amazon = fromAmazon(fields);
  if (amazon !== undefined) {
    return `${given} looks like Amazon's, but here the first of six fields is the second, not the minute; ` +
      `for Amazon's times, write ${amazon}`;
  }
  const quartz = fields.length === 6 && fields[3] === "?" ? withNames(fields[5]!) : undefined;
  if (quartz === undefined || quartz === fields[5]) return undefined;
  return `${given} looks like Quartz's, where weekday 1 is Sunday, but here it is Monday; ` +
    `for Quartz's days, write "${fields.with(5, quartz).join(" ")}", or name the days that you mean`;
}

/** Ends the refusal of an invalid expression. Empty if its dialect is unknown. */
export function dialectAdvice(cron: string): string {
  const fields = cron.trim().replace(/^cron\((.*)\)$/, "$1").split(/\s+/);
  const amazon = fromAmazon(fields);
  if (amazon !== undefined) return `. It looks like Amazon's; for the same times, write ${amazon}`;
  if (cron.startsWith("rate(")) return ". For a rate, give an interval instead";
  const isQuartz = fields.length === 7 && (fields[3] === "?" || fields[5] === "?");
  const weekday = isQuartz ? withNames(fields[5]!) : undefined;
  if (weekday === undefined) return "";
  return `. It looks like Quartz's; for the same times, write ${
    quoted([...fields.slice(0, 5), weekday], fields[6]!)
  }`;
}

/** Amazon's day fields are our hour and month, in which no dialect has a `?`. */
function fromAmazon(fields: readonly string[]): string | undefined {
  if (fields.length !== 6 || (fields[2] === "?") === (fields[4] === "?")) return undefined;
  return quoted([...fields.slice(0, 4), withNames(fields[4]!) ?? fields[4]!], fields[5]!);
}

function quoted(fields: readonly string[], year: string): string {
  const cron = fields.map((field) => field === "?" ? "*" : field).join(" ");
  return `"${cron}"${year === "*" ? "" : ", which runs in every year"}`;
}

/** For weekdays that count from Sunday as 1. Undefined if a number is none of them. A step from `*` has the same days here. */
function withNames(field: string): string | undefined {
  const named = field.replace(/(^|,)(\d)\//g, "$1$2-7/").replace(/^L$/, "7")
    .replace(/(?<=^|[,-])\d+/g, (day) => weekdays[Number(day) - 1] ?? "!");
  return named.includes("!") ? undefined : named;
}
