// Compares console/dist with the compressed copies in control/console/pages. `write` fixes them, `check` only reports.
// It compares the decompressed bytes, because brotli's output differs between versions.

import { existsSync, mkdirSync, readFileSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { brotliCompressSync, brotliDecompressSync } from 'node:zlib';

const root = join(import.meta.dirname, '../../..');
const built = join(root, 'console/dist');
const kept = join(root, 'control/console/pages');
const writes = process.argv[2] === 'write';

function files(folder) {
  return readdirSync(folder, { recursive: true }).filter((name) => statSync(join(folder, name)).isFile());
}

function holds(copy, content) {
  try {
    return brotliDecompressSync(readFileSync(copy)).equals(content);
  } catch {
    // The copy is missing or damaged.
    return false;
  }
}

function fix(problem, change) {
  if (writes) {
    change();
  } else {
    console.error(`control/console/pages/${problem}`);
    process.exitCode = 1;
  }
}

for (const name of files(built)) {
  const content = readFileSync(join(built, name));
  const copy = join(kept, `${name}.br`);
  if (!holds(copy, content)) {
    fix(`${name}.br is missing or stale`, () => {
      mkdirSync(dirname(copy), { recursive: true });
      writeFileSync(copy, brotliCompressSync(content));
    });
  }
}
for (const name of files(kept)) {
  if (name.endsWith('.br') && !existsSync(join(built, name.slice(0, -'.br'.length)))) {
    fix(`${name} is no longer built`, () => rmSync(join(kept, name)));
  }
}
