/** Options shared by commands: the configuration flags, and the selection of the daemon to connect to. */
import type { Command } from 'commander';
import { configKeys, settingOf } from '../catalogs.ts';
import { collect } from '../cli/command-help.ts';
import type { GivenSettings } from '../cli/feature-cli.ts';
import { SettingOption } from '../cli/setting-option.ts';
import { findConfig, findPackagedConfig } from '../config/config-files.ts';
import type { Config, ConfigKey } from '../config/config.ts';
import { textList } from '../config/value-kind.ts';
import { createControlClient } from '../control/control-client.ts';
import type { ControlClient } from '../control/control-client.ts';
import { loadConfig } from '../load-config.ts';

/** The settings that a command needs in order to find this host's daemon. */
export const clientKeys: readonly ConfigKey[] = ['node.dataDirectory', 'control.socket'];

/**
 * Adds `--config` and one flag for each of `keys` to a command. `--help` lists only the flags in `displayed`. A command
 * that accepts all settings also accepts `--set`.
 */
export function addConfigFlags(command: Command, keys: readonly ConfigKey[], displayed: readonly ConfigKey[]): void {
  command.option(
    '-c, --config <file>',
    'Configuration file; default: /etc/quarry/quarry.toml, or seeder.toml for `quarry seed`',
  );
  for (const key of new Set([...displayed, ...keys]))
    command.addOption(new SettingOption(key, settingOf(key)).hideHelp(!displayed.includes(key)));
  if (keys === configKeys)
    command.option('--set <key=value>', 'Set any setting listed by "quarry config docs"; can be repeated', collect);
}

/**
 * Loads the configuration for a command. Without --config, this host's packaged configuration is used if it exists.
 * @throws ConfigError
 */
export function configOf(command: Command): Config {
  const { config, set } = command.opts<{ config?: string; set?: readonly string[] }>();
  const role = isForSeeder(command) ? 'seeder' : 'node';
  // The file may not exist yet for `quarry join`, which creates it.
  const file = command.name() === 'join' && config !== undefined ? findConfig(config) : config;
  return loadConfig({ file: file ?? findPackagedConfig(role), flags: flagsOf(command), set });
}

/** A host can run both a seeder and a node. In that case, seeder-only commands must connect to the seeder. */
function isForSeeder(command: Command): boolean {
  const { show, revoke, image, host } = command.opts();
  if (command.name() === 'audit') return image !== undefined || host !== undefined;
  if (command.name() === 'join') return show === true || revoke === true;
  return ['seed', 'hosts'].includes(command.name()) || command.parent?.name() === 'hosts';
}

/**
 * Returns the settings given on the command line. Lists are split into arrays, as in a configuration file, but no other
 * values are parsed yet.
 */
export function flagsOf(command: Command): GivenSettings {
  const flags: Partial<Record<ConfigKey, unknown>> = {};
  for (const option of command.options.filter((candidate) => candidate instanceof SettingOption)) {
    const value: unknown = command.getOptionValue(option.attributeName());
    if (typeof value === 'string') flags[option.key] = option.isList ? textList.parse(value) : value;
  }
  return flags;
}

/** Creates a client for this host's daemon. */
export function clientOf(command: Command): ControlClient {
  return createControlClient(configOf(command).control.socket);
}
