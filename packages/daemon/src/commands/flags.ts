/** Options that commands share: settings, and the daemon to talk to. */
import { Option } from 'commander';
import type { Command } from 'commander';
import { configKeys, settingOf } from '../catalogue.ts';
import { collect } from '../cli/command-help.ts';
import type { GivenSettings } from '../cli/feature-cli.ts';
import { findConfig, findPackagedConfig } from '../config/config-files.ts';
import type { Config, ConfigKey } from '../config/config.ts';
import { flag as trueOrFalse, textList } from '../config/value-kind.ts';
import { createControlClient } from '../control/control-client.ts';
import type { ControlClient } from '../control/control-client.ts';
import { loadConfig } from '../load-config.ts';

/** Settings that a command needs to find the daemon of this host. */
export const clientKeys: readonly ConfigKey[] = ['node.dataDirectory', 'control.socket'];

/** An option of a command can have the name of another setting's flag, such as `--listen` of the placer. */
const flaggedKeys = new WeakMap<Command, ReadonlySet<ConfigKey>>();

/**
 * Gives the command `--config` and a flag for each of `keys`. `--help` lists the flags of `displayed` only.
 * A command that takes all settings also has `--set`.
 */
export function addConfigFlags(
  command: Command,
  keys: readonly ConfigKey[] = configKeys,
  displayed: readonly ConfigKey[] = ['node.dataDirectory'],
): Command {
  flaggedKeys.set(command, new Set([...displayed, ...keys]));
  command.option(
    '-c, --config <file>',
    'Configuration file; default: /etc/quarry/quarry.toml, for `quarry seed` seeder.toml',
  );
  for (const key of [...displayed, ...keys.filter((other) => !displayed.includes(other))]) {
    const { flag, doc, kind } = settingOf(key);
    const isSwitch = (kind as unknown) === trueOrFalse;
    const option = new Option(`--${flag} ${isSwitch ? '[value]' : '<value>'}`, firstSentence(doc));
    option.hideHelp(!displayed.includes(key)).preset(isSwitch ? 'true' : undefined);
    if ((kind as unknown) === textList)
      option.argParser((value: string, earlier?: string) => (earlier === undefined ? value : `${earlier},${value}`));
    command.addOption(option);
  }
  if (keys === configKeys)
    command.option('--set <key=value>', 'Any setting of "quarry config docs". Repeat it for more', collect);
  return command;
}

/**
 * Without --config, the packaged configuration of this host is used, if there is one.
 * @throws ConfigError
 */
export function configOf(command: Command): Config {
  const { config, show, revoke, set } = command.opts<{
    config?: string;
    show?: boolean;
    revoke?: boolean;
    set?: readonly string[];
  }>();
  // `quarry join --show` talks to the seeder of this host, which may also have a node.
  const role = command.name() === 'seed' || show === true || revoke === true ? 'seeder' : 'node';
  // `quarry join` creates the file.
  const file = command.name() === 'join' && config !== undefined ? findConfig(config) : config;
  return loadConfig({ file: file ?? findPackagedConfig(role), flags: flagsOf(command), set });
}

/**
 * The settings that the command line names. Lists are split, as in a configuration file. Nothing else is parsed yet.
 */
export function flagsOf(command: Command): GivenSettings {
  const values: Readonly<Record<string, unknown>> = command.opts();
  const flags: Partial<Record<ConfigKey, unknown>> = {};
  for (const key of flaggedKeys.get(command) ?? []) {
    const { flag, kind } = settingOf(key);
    const value = values[camelCase(flag)];
    if (typeof value === 'string') flags[key] = (kind as unknown) === textList ? textList.parse(value) : value;
  }
  return flags;
}

function firstSentence(text: string): string {
  return text.replace(/[.] .*|[.]$/s, '');
}

/** As commander names a flag's value: `store-size` → `storeSize`. */
function camelCase(flag: string): string {
  return flag.replace(/-([a-z])/g, (_, letter: string) => letter.toUpperCase());
}

/** The client for the daemon of this host. */
export function clientOf(command: Command): ControlClient {
  return createControlClient(configOf(command).control.socket);
}
