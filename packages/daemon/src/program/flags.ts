/** Options that commands share: settings, and the daemon to talk to. */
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

/** Settings that a command needs to find the daemon of this host. */
export const clientKeys: readonly ConfigKey[] = ['node.dataDirectory', 'control.socket'];

/**
 * Gives the command `--config` and a flag for each of `keys`. `--help` lists the flags of `displayed` only.
 * A command that takes all settings also has `--set`.
 */
export function addConfigFlags(command: Command, keys: readonly ConfigKey[], displayed: readonly ConfigKey[]): void {
  command.option(
    '-c, --config <file>',
    'Configuration file; default: /etc/quarry/quarry.toml, for `quarry seed` seeder.toml',
  );
  for (const key of new Set([...displayed, ...keys]))
    command.addOption(new SettingOption(key, settingOf(key)).hideHelp(!displayed.includes(key)));
  if (keys === configKeys)
    command.option('--set <key=value>', 'Any setting of "quarry config docs". Repeat it for more', collect);
}

/**
 * Without --config, the packaged configuration of this host is used, if there is one.
 * @throws ConfigError
 */
export function configOf(command: Command): Config {
  const { config, set } = command.opts<{ config?: string; set?: readonly string[] }>();
  const role = isForSeeder(command) ? 'seeder' : 'node';
  // `quarry join` creates the file.
  const file = command.name() === 'join' && config !== undefined ? findConfig(config) : config;
  return loadConfig({ file: file ?? findPackagedConfig(role), flags: flagsOf(command), set });
}

/** A machine can have a seeder and a node. Commands that only a seeder answers then talk to the seeder. */
function isForSeeder(command: Command): boolean {
  const { show, revoke, image, host } = command.opts();
  if (command.name() === 'audit') return image !== undefined || host !== undefined;
  if (command.name() === 'join') return show === true || revoke === true;
  return ['seed', 'hosts'].includes(command.name()) || command.parent?.name() === 'hosts';
}

/**
 * The settings that the command line names. Lists are split, as in a configuration file. Nothing else is parsed yet.
 */
export function flagsOf(command: Command): GivenSettings {
  const flags: Partial<Record<ConfigKey, unknown>> = {};
  for (const option of command.options.filter((candidate) => candidate instanceof SettingOption)) {
    const value: unknown = command.getOptionValue(option.attributeName());
    if (typeof value === 'string') flags[option.key] = option.isList ? textList.parse(value) : value;
  }
  return flags;
}

/** The client for the daemon of this host. */
export function clientOf(command: Command): ControlClient {
  return createControlClient(configOf(command).control.socket);
}
