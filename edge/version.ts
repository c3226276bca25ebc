/** The version of everything here. A test compares it with package.json and deno.json. */
export const version: string = "0.6.0";
