/** The section `[nova]` belongs to its feature. The gateway and some commands must know a part of it, too. */
import type { Config, ConfigKey } from './config.ts';

export interface NovaSection {
  readonly url: string;
  readonly baseFiles: 'auto' | 'whole' | 'lazy';
  readonly instancesPath: string;
  readonly writer: string;
}

/** The configuration must have the settings of all features. */
export function novaSectionOf(config: Config): NovaSection {
  return (config as Config & { readonly nova: NovaSection }).nova;
}

/** `ConfigKey` lists only the settings of the core, but the command line knows those of features too. */
export function novaKeyOf(name: keyof NovaSection): ConfigKey {
  return `nova.${name}` as ConfigKey;
}

/** Whether Quarry writes base files on this host. */
export function writesNovaFiles({ url, baseFiles }: Pick<NovaSection, 'url' | 'baseFiles'>): boolean {
  return url !== '' || baseFiles !== 'auto';
}
