import { readFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import type { KeystoneTokens } from '@quarry/origin';
import { ConfigError } from './config/config-error.ts';
import type { Config } from './config/config.ts';
import { messageOf } from './daemon-error.ts';

/**
 * The Keystone token for Glance. With credentials it comes from `keystone`; otherwise the file is read for each
 * request, so that a renewed token needs no restart. Undefined with credentials but without `keystone`.
 */
export function tokenFrom(
  { tokenFile }: Config['origin'],
  keystone?: KeystoneTokens,
): ((refused?: string) => Promise<string>) | undefined {
  if (keystone) return (refused) => keystone.token(refused);
  if (tokenFile === '') return undefined;
  return async () => {
    try {
      return (await readFile(tokenFile, 'utf8')).trim();
    } catch (cause) {
      throw new ConfigError(
        'CONFIG_UNREADABLE',
        `cannot read the token in ${tokenFile} (origin.tokenFile): ${messageOf(cause)}`,
        { cause },
      );
    }
  };
}

/** Authorities that vouch for Glance and Keystone; undefined: those of the system. */
export function authoritiesOf({ caFile }: Config['origin']): string | undefined {
  if (caFile === '') return undefined;
  try {
    return readFileSync(caFile, 'utf8');
  } catch (cause) {
    throw new ConfigError(
      'CONFIG_UNREADABLE',
      `cannot read ${caFile} (origin.caFile). It must be a file with certificates in PEM format`,
      { cause },
    );
  }
}
