/** Runs checks when the process exits, with one listener for all clients. */

type Check = (exitCode: number) => void;

const checks = new Set<Check>();

function runChecks(exitCode: number): void {
  for (const check of checks) check(exitCode);
}

export function setCheckAtExit(check: Check, enabled: boolean): void {
  if (enabled === checks.has(check)) return;
  if (!checks.size) process.on("exit", runChecks);
  if (enabled) checks.add(check);
  else checks.delete(check);
  if (!checks.size) process.off("exit", runChecks);
}
