/** The guards whose removal no test can notice, by their key (guard.ts), each with the reason. */
export const redundant: Readonly<Record<string, string>> = {};
