// Completes package-lock.json after `npm install`: `npm run lock`.
//
// A native tool names one optional package per platform. If the registry that made the lock does not carry one of them,
// npm leaves it out, and from then on `npm ci` refuses everywhere, because lock and package.json disagree. Such a
// package gets an entry here. Its hash is unknown, so the entry names a processor that does not exist: npm never
// installs it. When a registry carries the package, delete its entry and run `npm install` and `npm run lock`.
import { readFileSync, writeFileSync } from 'node:fs';

interface Entry {
  version?: string;
  integrity?: string;
  cpu?: string[];
  dev?: boolean;
  optional?: boolean;
  link?: boolean;
  optionalDependencies?: Record<string, string>;
}
type Packages = Record<string, Entry>;

const NEVER_INSTALLED = 'none';

/** Is `name` found from the package at `path`, as Node looks for it? */
function isLocked(packages: Packages, path: string, name: string): boolean {
  for (let folder = path; folder !== ''; folder = folder.slice(0, Math.max(0, folder.lastIndexOf('/node_modules/')))) {
    if (packages[`${folder}/node_modules/${name}`] !== undefined) return true;
  }
  return packages[`node_modules/${name}`] !== undefined;
}

/** The entries that are missing, by path. */
export function missingEntries(packages: Packages): Packages {
  const missing: Packages = {};
  for (const [path, entry] of Object.entries(packages)) {
    for (const [name, version] of Object.entries(entry.optionalDependencies ?? {})) {
      if (isLocked(packages, path, name)) continue;
      missing[`node_modules/${name}`] = {
        version,
        cpu: [NEVER_INSTALLED],
        ...(entry.dev === true ? { dev: true } : {}),
        optional: true,
      };
    }
  }
  return missing;
}

/** Paths of the packages that npm would install without comparing them with a hash. */
export function unpinnedPackages(packages: Packages): readonly string[] {
  return Object.entries(packages)
    .filter(([path, { link }]) => path.includes('node_modules/') && link !== true)
    .filter(([, { integrity, cpu }]) => integrity === undefined && cpu?.[0] !== NEVER_INSTALLED)
    .map(([path]) => path);
}

if (import.meta.main) {
  const file = 'package-lock.json';
  const lock: { packages: Packages } = JSON.parse(readFileSync(file, 'utf8'));
  const missing = missingEntries(lock.packages);
  const sorted = Object.entries({ ...lock.packages, ...missing }).toSorted(([a], [b]) => a.localeCompare(b, 'en'));
  writeFileSync(file, `${JSON.stringify({ ...lock, packages: Object.fromEntries(sorted) }, null, 2)}\n`);
  console.log(`${Object.keys(missing).length} packages that the registry lacks were added to ${file}.`);
}
