/** `quarry config` and `quarry key`: commands for setting up a host before its daemon starts. */
import { resolve } from 'node:path';
import { examples } from '../../cli/command-help.ts';
import type { Cli, Session } from '../../cli/feature-cli.ts';
import type { Config, SettingCatalog } from '../../config/config.ts';
import type { Feature } from '../../node/node.ts';
import { configDocs } from './config-docs.ts';

export const config: Feature = {
  name: 'config',
  addCommands(cli) {
    addKey(cli);
    addConfig(cli);
  },
};

function addKey(cli: Cli): void {
  const command = cli.program
    .command('key')
    .argument('<file>', 'File to create')
    .description('Create a cluster key')
    .addHelpText('after', examples('quarry key cluster.key', 'quarry key /etc/quarry/cluster.key'));
  cli.run(command, (session, _flags, [file = '']) => writeKey(session, resolve(file)), { hasNoDaemon: true });
}

async function writeKey({ terminal }: Session, file: string): Promise<void> {
  const { writeClusterKey } = await import('../../cluster/open-network.ts');
  await writeClusterKey(file);
  terminal.result({ file }, () => `Wrote a new cluster key to ${file}. Only seeders need it. Keep a backup.`);
}

function addConfig(cli: Cli): void {
  const parent = cli.program
    .command('config')
    .description("Show and validate this host's settings")
    .addHelpText('after', examples('quarry config check', 'quarry config docs'));
  const show = parent
    .command('show')
    .description('Print the effective settings')
    .addHelpText(
      'after',
      examples('quarry config show -c /etc/quarry/quarry.toml', 'quarry config show --set cache.maxBytes=50GiB'),
    );
  cli.run(show, (session) => printValues(session, cli.catalog), { hasAllSettings: true });
  const check = parent
    .command('check')
    .description('Validate the settings; exit non-zero if the daemon would reject them')
    .addHelpText(
      'after',
      examples(
        'quarry config check && systemctl restart quarry-node',
        'quarry config check -c /etc/quarry/seeder.toml',
      ),
    );
  cli.run(check, printVerdict, { hasAllSettings: true });
  const docs = parent
    .command('docs')
    .description('Print the reference for all settings, including their defaults')
    .addHelpText('after', examples('quarry config docs', 'quarry config docs | grep -i rate'));
  cli.run(docs, (session) => printDocs(session, cli.catalog), { hasNoDaemon: true });
}

async function printValues(session: Session, catalog: SettingCatalog): Promise<void> {
  const values = session.config();
  const lines = [...catalog].map(([key, { kind }]) => {
    const [section = '', name = ''] = key.split('.');
    const table = values[section as keyof Config] as Readonly<Record<string, unknown>>;
    return `${key} = ${kind.show(table[name])}`;
  });
  session.terminal.result(values, () => lines.join('\n'));
}

async function printVerdict(session: Session): Promise<void> {
  const { checkConfig } = await import('./check-config.ts');
  const warnings = await checkConfig(session.config(), session);
  const lines = ['The settings are valid.', ...warnings.map((warning) => `Warning: ${warning}`)];
  session.terminal.result({ warnings }, () => lines.join('\n'));
}

async function printDocs({ terminal }: Session, catalog: SettingCatalog): Promise<void> {
  const markdown = configDocs(catalog);
  terminal.result({ markdown }, () => markdown.trimEnd());
}
