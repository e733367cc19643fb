import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { InstalledModule } from './copyright.ts';
import type { Runtime } from './runtime.ts';

/** Location of the SBOM in both the deb and the rpm. */
export const SBOM_PATH = 'usr/share/doc/quarry/sbom.cdx.json';

const NODE_PATH = 'usr/lib/quarry/bin/node';
/** Keys of `process.versions` that do not refer to libraries. */
const NON_LIBRARY_KEYS = new Set(['node', 'modules', 'napi', 'cldr', 'tz', 'unicode']);

interface Contents {
  /** Root of the package's staged file tree. */
  readonly stage: string;
  readonly version: string;
  readonly date: Date;
  readonly runtime: Runtime;
  readonly modules: readonly InstalledModule[];
  /** Files that contain machine code or WebAssembly, relative to `stage`. */
  readonly binaries: readonly string[];
}

/**
 * Generates the software bill of materials in CycloneDX 1.5 format. Modules are identified by the hash of their npm
 * tarball, and binaries by the hash of the installed file.
 */
export function sbom({ stage, version, date, runtime, modules, binaries }: Contents): string {
  const hashesOf = (file: string): object[] => [{ alg: 'SHA-256', content: sha256(join(stage, file)) }];
  const { versions } = process;
  const components = [
    {
      type: 'platform',
      ...identify('generic', 'node', versions.node),
      cpe: `cpe:2.3:a:nodejs:node.js:${versions.node}:*:*:*:*:*:*:*`,
      licenses: [{ expression: 'MIT' }],
      hashes: hashesOf(NODE_PATH),
      ...describeSource(runtime, versions.node),
      components: Object.entries(versions)
        .filter(([name, number]) => !NON_LIBRARY_KEYS.has(name) && number !== '')
        .map(([name, number]) => ({ type: 'library', name, version: number })),
    },
    ...modules.map((module) => ({
      type: 'library',
      ...identify('npm', module.name, module.version),
      licenses: [{ expression: module.licenseId }],
      hashes: module.integrity.split(' ').map((hash) => {
        const [, bits, digest = ''] = /^sha(\d+)-(.+)$/.exec(hash) ?? [];
        return { alg: `SHA-${bits}`, content: Buffer.from(digest, 'base64').toString('hex') };
      }),
    })),
    ...binaries.map((file) => ({ type: 'file', 'bom-ref': `/${file}`, name: `/${file}`, hashes: hashesOf(file) })),
  ];
  const quarry = {
    type: 'application',
    ...identify('generic', 'quarry', version),
    licenses: [{ expression: 'Apache-2.0' }],
  };
  const document = {
    bomFormat: 'CycloneDX',
    specVersion: '1.5',
    version: 1,
    metadata: { timestamp: date.toISOString(), component: quarry },
    components,
    dependencies: [{ ref: quarry['bom-ref'], dependsOn: components.map((component) => component['bom-ref']) }],
  };
  return `${JSON.stringify(document, undefined, 2)}\n`;
}

/**
 * Records where the Node.js binary came from. The packaged file is stripped, so the ancestor has the hash of the
 * original, which can be compared with `bin/node` in the official archive.
 */
function describeSource({ binary, isOfficial }: Runtime, version: string): object {
  const original = { name: isOfficial ? `node-v${version}-linux-${process.arch}` : 'node', version };
  const hashes = [{ alg: 'SHA-256', content: sha256(binary) }];
  const from = isOfficial ? 'an installation with the layout of the official archive' : 'an unknown source';
  return {
    pedigree: {
      ancestors: [{ type: 'platform', ...original, hashes }],
      notes: `bin/node from ${from}, with its symbols stripped. To authenticate it, compare the ancestor's hash with bin/node in the archive from the Node.js project`,
    },
  };
}

function identify(
  type: string,
  name: string,
  version: string,
): Record<'bom-ref' | 'name' | 'version' | 'purl', string> {
  const purl = `pkg:${type}/${name.replace('@', '%40')}@${encodeURIComponent(version)}`;
  return { 'bom-ref': purl, name, version, purl };
}

export function sha256(path: string): string {
  return createHash('sha256').update(readFileSync(path)).digest('hex');
}
