/** Runs a program in a process of its own, in a project that has the package installed. */

import { type ExecFileException, execFile } from "node:child_process";
import { mkdir, mkdtemp, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { TestContext } from "node:test";

export const PACKAGE = join(import.meta.dirname, "../..");

interface Outcome {
  code: ExecFileException["code"];
  stdout: string;
  stderr: string;
}

/** Returns a temporary folder with these files. */
export async function project(t: TestContext, files: Record<string, string>): Promise<string> {
  const folder = await mkdtemp(join(tmpdir(), "millstream-"));
  t.after(() => rm(folder, { recursive: true }));
  await mkdir(join(folder, "node_modules/@millstream"), { recursive: true });
  await symlink(PACKAGE, join(folder, "node_modules/@millstream/client"));
  for (const [name, text] of Object.entries(files)) await writeFile(join(folder, name), text);
  return folder;
}

export function run(t: TestContext, words: string[], input = ""): Promise<Outcome> {
  return new Promise((resolve) => {
    execFile(process.execPath, words, { signal: t.signal }, (error, stdout, stderr) =>
      resolve({ code: error ? error.code : 0, stdout, stderr }),
    ).stdin?.end(input);
  });
}
