import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { copyFile, mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { copyDatabaseTemplate } from './database-template.ts';
import { serviceEnvironment } from './service-environment.ts';

/** The files of one Glance instance. Glance reads no system-wide configuration and writes nowhere else. */
export interface GlanceLayout {
  readonly database: string;
  readonly imagesDir: string;
  readonly logFile: string;
  /** The directory that contains `glance-api.conf`. */
  readonly configDir: string;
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

/** Creates an empty Glance database unless one already exists. */
export async function placeGlanceDatabase({ database }: GlanceLayout): Promise<void> {
  if (!existsSync(database)) await copyDatabaseTemplate({ debianPackage: 'glance-common', create }, database);
}

async function create(dir: string): Promise<string> {
  const { configDir, database } = await writeGlanceConfig(dir, '');
  // Pass an empty directory so that /etc/glance/glance-api.conf.d is not read.
  const config = ['--config-file', join(configDir, 'glance-api.conf'), '--config-dir', join(configDir, 'conf.d')];
  await promisify(execFile)('/usr/bin/glance-manage', [...config, 'db_sync'], { env: serviceEnvironment(dir) });
  return database;
}
