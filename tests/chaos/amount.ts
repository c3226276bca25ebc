/** Reads how much a script should do. With 0 or NaN it would do nothing, and report that nothing went wrong. */
export function amount(option: string, text: string): number {
  if (Number(text) > 0) return Number(text);
  console.error(`Cannot begin: --${option} needs a number above 0`);
  return process.exit(2);
}
