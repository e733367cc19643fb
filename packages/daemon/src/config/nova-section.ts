/** The `[nova]` settings that the gateway and some commands need. The full section is declared by its feature. */
import type { Config, ConfigKey } from './config.ts';

export interface NovaSection {
  readonly url: string;
  readonly baseFiles: 'auto' | 'whole' | 'lazy';
  readonly instancesPath: string;
  readonly writer: string;
}

/** Returns the `[nova]` section. `config` must have been loaded with the settings of all features. */
export function novaSectionOf(config: Config): NovaSection {
  return (config as Config & { readonly nova: NovaSection }).nova;
}

/**
 * Casts a `[nova]` key to `ConfigKey`, which lists only core settings although the CLI also accepts feature settings.
 */
export function novaKeyOf(name: keyof NovaSection): ConfigKey {
  return `nova.${name}` as ConfigKey;
}

/** Whether Quarry writes base files on this host. */
export function writesNovaFiles({ url, baseFiles }: Pick<NovaSection, 'url' | 'baseFiles'>): boolean {
  return url !== '' || baseFiles !== 'auto';
}
