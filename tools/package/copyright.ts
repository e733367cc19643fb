import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

/**
 * Generates debian/copyright (format 1.0), covering Quarry, Node.js and every packaged module. The license texts are
 * installed as separate files next to it.
 */
export function copyright(modules: readonly InstalledModule[]): string {
  return [
    `Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/
Upstream-Name: Quarry
Comment: The program is a single bundle of Quarry and the modules listed below. Modules with
 native code and the Node.js runtime are installed next to the bundle.

Files: *
Copyright: 2026 the authors of Quarry
License: Apache-2.0
 On Debian systems the text of the Apache License, version 2.0, is in
 /usr/share/common-licenses/Apache-2.0.

Files: usr/lib/quarry/bin/node
Copyright: the Node.js contributors, and others named in the Node.js license
License: Node.js
 The licenses of Node.js and its bundled components are reproduced verbatim in
 /usr/share/doc/quarry/node.LICENSE.gz.
`,
    ...modules.map(
      ({ name, version, licenseId }) => `Files: usr/lib/quarry/lib/*
Copyright: the authors of ${name}
License: ${licenseId.replaceAll(/[()]/g, '')}
 ${name} ${version}: the license distributed with this module is reproduced verbatim in
 /usr/share/doc/quarry/modules.LICENSES.gz.
`,
    ),
  ].join('\n');
}

/** Concatenates the license texts distributed with the modules. */
export function licenseTexts(modules: readonly InstalledModule[]): string {
  return modules
    .map(({ name, version, licenseId, texts }) => {
      const output =
        texts.length > 0
          ? texts.join('\n')
          : 'This module does not include a license file. The standard text of its license applies.\n';
      return `==== ${name} ${version}: ${licenseId}\n\n${output.replaceAll('\r', '')}\n`;
    })
    .join('\n');
}

export interface InstalledModule {
  readonly name: string;
  readonly version: string;
  readonly licenseId: string;
  /** Hash of the module's npm tarball, from package-lock.json: `sha512-BASE64`. */
  readonly integrity: string;
  /** Full text of each license and notice file, including those of libraries vendored in the module. */
  readonly texts: readonly string[];
}

/**
 * Returns the npm modules that contain `files`, sorted by name and with each version listed once. The paths in `files`
 * are relative to `root`.
 */
export function modulesOf(root: string, files: readonly string[]): readonly InstalledModule[] {
  const lock = JSON.parse(readFileSync(join(root, 'package-lock.json'), 'utf8')) as {
    readonly packages: Readonly<Record<string, { readonly integrity?: string }>>;
  };
  const paths = new Set(files.flatMap((file) => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(file) ?? []));
  const modules = [...paths].sort().map((path) => {
    const integrity = lock.packages[path]?.integrity;
    if (integrity === undefined) throw new Error(`package-lock.json has no integrity hash for ${path}.`);
    return describe(join(root, path), integrity);
  });
  const unique = new Map(modules.map((module) => [`${module.name} ${module.version}`, module]));
  return [...unique].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, module]) => module);
}

function describe(directory: string, integrity: string): InstalledModule {
  const { name, version, license } = JSON.parse(readFileSync(join(directory, 'package.json'), 'utf8')) as {
    readonly name: string;
    readonly version: string;
    readonly license?: unknown;
  };
  if (typeof license !== 'string') throw new Error(`The package.json of ${name} does not specify a license.`);
  const files = readdirSync(directory, { recursive: true, encoding: 'utf8' }).filter(
    (file) =>
      /(^|\/)(licen[cs]e|notice|copying)[^/]*(?<![.][cm]?[jt]s|[.]map)$/i.test(file) && !file.includes('node_modules/'),
  );
  const texts = files.sort().map((file) => readFileSync(join(directory, file), 'utf8'));
  return { name, version, licenseId: license, integrity, texts };
}
