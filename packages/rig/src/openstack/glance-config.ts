import { execFile } from 'node:child_process';
import { constants, copyFile, mkdir, rename, stat, writeFile } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { promisify } from 'node:util';

/** The files of one Glance instance. Glance reads no system-wide configuration and writes nowhere else. */
export interface GlanceLayout {
  readonly database: string;
  readonly imagesDir: string;
  readonly logFile: string;
  /** The directory that contains `glance-api.conf`. */
  readonly configDir: string;
}

/** Returns a clean environment for an OpenStack service, without inherited variables such as OS_* and proxies. */
export function serviceEnvironment(dir: string): Record<string, string> {
  return {
    PATH: '/usr/bin:/bin',
    HOME: dir,
    LANG: 'C.UTF-8',
    PYTHONPATH: resolve(import.meta.dirname, 'python'),
    PYTHONDONTWRITEBYTECODE: '1',
    // Without a shared cache, each service would scan all Python packages for plugins again.
    XDG_CACHE_HOME: cacheDir,
  };
}

/**
 * Writes a Glance configuration that uses SQLite, the file store and no authentication. `extraConfig` is oslo.config
 * text that overrides these defaults. For example, `[paste_deploy]\nflavor = keystone` together with a
 * `[keystone_authtoken]` section enables Keystone.
 */
export async function writeGlanceConfig(dir: string, extraConfig: string): Promise<GlanceLayout> {
  const at = (...names: string[]): string => join(dir, ...names);
  for (const name of ['images', 'staging', 'tasks', 'lock', 'etc/conf.d', 'etc/policy.d']) {
    await mkdir(at(name), { recursive: true });
  }
  const sections: Record<string, Record<string, string | number>> = {
    DEFAULT: {
      node_staging_uri: `file://${at('staging')}`,
      enabled_import_methods: '[]', // the default methods require a second process
    },
    database: { connection: `sqlite:///${at('glance.sqlite')}` },
    glance_store: { stores: 'file', default_store: 'file', filesystem_store_datadir: at('images') },
    paste_deploy: { config_file: at('etc', 'glance-api-paste.ini') },
    // Point to an empty policy file and directory, or Glance would read the ones in /etc/glance.
    oslo_policy: { policy_file: at('etc', 'policy.yaml'), policy_dirs: at('etc', 'policy.d') },
    oslo_concurrency: { lock_path: at('lock') },
    task: { work_dir: at('tasks') },
  };
  const lines = Object.entries(sections).flatMap(([section, options]) => [
    `[${section}]`,
    ...Object.entries(options).map(([name, value]) => `${name} = ${value}`),
  ]);
  await writeFile(at('etc', 'glance-api.conf'), `${lines.join('\n')}\n${extraConfig}`);
  await copyFile('/usr/share/glance-common/glance-api-paste.ini', at('etc', 'glance-api-paste.ini'));
  await writeFile(at('etc', 'policy.yaml'), '');
  return {
    database: at('glance.sqlite'),
    imagesDir: at('images'),
    logFile: at('glance.log'),
    configDir: at('etc'),
  };
}

const run = promisify(execFile);
const cacheDir = resolve(import.meta.dirname, '../../../../node_modules/.cache/quarry-glance');

/**
 * Creates an empty Glance database unless one already exists. Creating the schema takes seconds, so the first database
 * is cached as a template for later instances of the same Glance version.
 */
export async function placeGlanceDatabase(dir: string, layout: GlanceLayout, signal?: AbortSignal): Promise<void> {
  if (await exists(layout.database)) return;
  const { stdout: version } = await run('/usr/bin/dpkg-query', ['-W', '-f', '${Version}', 'glance-common'], { signal });
  const template = join(cacheDir, `${version.replaceAll(/[^\w.+~-]/g, '_')}.sqlite`);
  if (!(await exists(template))) {
    const file = join(layout.configDir, 'glance-api.conf');
    // Pass an empty directory so that /etc/glance/glance-api.conf.d is not read.
    const configArguments = ['--config-file', file, '--config-dir', join(layout.configDir, 'conf.d')];
    await run('/usr/bin/glance-manage', [...configArguments, 'db_sync'], {
      env: serviceEnvironment(dir),
      signal,
    });
    // Without WAL mode, readers fail with "database is locked" while Glance writes. The mode persists in the file.
    const database = new DatabaseSync(layout.database);
    database.exec('PRAGMA journal_mode=WAL');
    database.close();
    await mkdir(dirname(template), { recursive: true });
    // Safe if two processes race: each renames a complete template into place, and the last rename wins.
    const unfinished = `${template}.${process.pid}`;
    await copyFile(layout.database, unfinished);
    await rename(unfinished, template);
    return;
  }
  await copyFile(template, layout.database, constants.COPYFILE_EXCL);
}

async function exists(path: string): Promise<boolean> {
  return await stat(path).then(
    () => true,
    () => false,
  );
}
