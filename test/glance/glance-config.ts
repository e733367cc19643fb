import { execFile } from 'node:child_process';
import { constants, copyFile, mkdir, rename, stat, writeFile } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { promisify } from 'node:util';

/** Files of one Glance. It reads no configuration of this machine, and writes nothing elsewhere. */
export interface GlanceLayout {
  readonly database: string;
  readonly imagesDir: string;
  readonly logFile: string;
  /** Has `glance-api.conf`. */
  readonly configDir: string;
}

/** Environment of an OpenStack service. Variables of the caller, such as OS_* and proxies, must not change it. */
export function serviceEnvironment(dir: string): Record<string, string> {
  return {
    PATH: '/usr/bin:/bin',
    HOME: dir,
    LANG: 'C.UTF-8',
    PYTHONPATH: resolve(import.meta.dirname, '../openstack/python'),
    PYTHONDONTWRITEBYTECODE: '1',
    // Each service would search all Python packages for plug-ins again.
    XDG_CACHE_HOME: cacheDir,
  };
}

/**
 * Writes the configuration of a Glance with SQLite, a file store and no authentication. `extraConfig` is oslo.config
 * text that wins over it. For example, `[paste_deploy]\nflavor = keystone` and a section `[keystone_authtoken]` add
 * Keystone.
 */
export async function writeGlanceConfig(dir: string, extraConfig: string): Promise<GlanceLayout> {
  const at = (...names: string[]): string => join(dir, ...names);
  for (const name of ['images', 'staging', 'tasks', 'lock', 'etc/conf.d', 'etc/policy.d']) {
    await mkdir(at(name), { recursive: true });
  }
  const sections: Record<string, Record<string, string | number>> = {
    DEFAULT: {
      node_staging_uri: `file://${at('staging')}`,
      enabled_import_methods: '[]', // the default ones need a second process
    },
    database: { connection: `sqlite:///${at('glance.sqlite')}` },
    glance_store: { stores: 'file', default_store: 'file', filesystem_store_datadir: at('images') },
    paste_deploy: { config_file: at('etc', 'glance-api-paste.ini') },
    // Without these empty files Glance reads those in /etc/glance.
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
const cacheDir = resolve(import.meta.dirname, '../../node_modules/.cache/quarry-glance');

/**
 * Copies an empty database with the tables of Glance, unless there is one. Creating the tables takes seconds, so the
 * first database is the template for later Glances of the same version.
 */
export async function placeGlanceDatabase(dir: string, layout: GlanceLayout, signal?: AbortSignal): Promise<void> {
  if (await exists(layout.database)) return;
  const { stdout: version } = await run('/usr/bin/dpkg-query', ['-W', '-f', '${Version}', 'glance-common'], { signal });
  const template = join(cacheDir, `${version.replaceAll(/[^\w.+~-]/g, '_')}.sqlite`);
  if (!(await exists(template))) {
    const file = join(layout.configDir, 'glance-api.conf');
    // The empty directory replaces /etc/glance/glance-api.conf.d.
    const configArguments = ['--config-file', file, '--config-dir', join(layout.configDir, 'conf.d')];
    await run('/usr/bin/glance-manage', [...configArguments, 'db_sync'], {
      env: serviceEnvironment(dir),
      signal,
    });
    // Without a write-ahead log, readers get "database is locked" while Glance writes. The mode is stored in the file.
    const database = new DatabaseSync(layout.database);
    database.exec('PRAGMA journal_mode=WAL');
    database.close();
    await mkdir(dirname(template), { recursive: true });
    // Two processes may do this at the same time: each renames a complete template, and the last one stays.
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
