import { accessSync, constants, readFileSync } from 'node:fs';
import { readFile, stat } from 'node:fs/promises';
import { errorCode } from '@quarry/runtime';
import { OriginError } from '../options.ts';

/** An account of Keystone. */
export interface KeystoneCredentials {
  /** Includes `/v3`. */
  readonly authUrl: string;
  /** The field `identity` of a request for a token (Keystone API v3). */
  readonly identity: object;
  /** The field `scope`. Undefined for an application credential, which belongs to one project. */
  readonly scope: object | undefined;
  /** Name of the account for logs, without secrets. */
  readonly who: string;
}

/**
 * Reads credentials from an openrc file, or from `environment` if the path is `env`. Only the owner may have access to
 * the file.
 * @throws OriginError ORIGIN_BAD_CREDENTIALS
 */
export async function readCredentials(
  path: string,
  environment: Readonly<Record<string, string | undefined>>,
): Promise<KeystoneCredentials> {
  if (path === 'env') return credentialsFrom((name) => environment[name], 'the environment');
  const variables = parseOpenrc(await readOwn(path));
  return credentialsFrom((name) => {
    const variable = variables.get(name);
    if (!variable || variable.value !== undefined) return variable?.value;
    throw bad(path, `line ${variable.line} (${name}) needs a shell. Write the value itself, in single quotes`);
  }, path);
}

/**
 * Reads the certificate authorities (PEM) from the file in `OS_CACERT`. Returns undefined if this host does not have
 * the file: Kolla writes the path of another host.
 */
export function authorityFileOf(
  path: string,
  environment: Readonly<Record<string, string | undefined>>,
): string | undefined {
  try {
    const file =
      path === 'env' ? environment.OS_CACERT : parseOpenrc(readFileSync(path, 'utf8')).get('OS_CACERT')?.value;
    if (file) accessSync(file, constants.R_OK);
    return file || undefined;
  } catch {
    return undefined; // the login reports an unreadable openrc file, and an untrusted certificate
  }
}

async function readOwn(path: string): Promise<string> {
  try {
    const { mode } = await stat(path);
    if ((mode & 0o077) !== 0)
      throw bad(path, 'other users may read it. Run "chmod 600" on it, and change the password', undefined);
    return await readFile(path, 'utf8');
  } catch (cause) {
    if (cause instanceof OriginError) throw cause;
    throw bad(path, `cannot read it (${errorCode(cause) ?? String(cause)})`, cause);
  }
}

/** @throws OriginError ORIGIN_BAD_CREDENTIALS, which names missing variables but no values */
function credentialsFrom(valueOf: (name: string) => string | undefined, where: string): KeystoneCredentials {
  const find = (name: string): string | undefined => valueOf(name) || undefined;
  const get = (name: string): string => {
    const value = find(name);
    if (value === undefined) throw bad(where, `${name} is missing`);
    return value;
  };
  const authUrl = withVersion(get('OS_AUTH_URL'), where);
  const domainOf = (part: 'USER' | 'PROJECT'): object => {
    const id = find(`OS_${part}_DOMAIN_ID`);
    return id === undefined ? { name: find(`OS_${part}_DOMAIN_NAME`) ?? 'Default' } : { id };
  };
  const secret = find('OS_APPLICATION_CREDENTIAL_SECRET');
  if (secret !== undefined) {
    const id = find('OS_APPLICATION_CREDENTIAL_ID');
    const name = id === undefined ? get('OS_APPLICATION_CREDENTIAL_NAME') : undefined;
    const credential = id === undefined ? { name, user: userOf(find, get, domainOf('USER')), secret } : { id, secret };
    const identity = { methods: ['application_credential'], application_credential: credential };
    return { authUrl, identity, scope: undefined, who: `application credential ${id ?? name ?? ''}` };
  }
  const user = userOf(find, get, domainOf('USER'));
  // Projects were called tenants before API v3.
  const projectId = find('OS_PROJECT_ID') ?? find('OS_TENANT_ID');
  const project =
    projectId === undefined
      ? {
          name: find('OS_PROJECT_NAME') ?? find('OS_TENANT_NAME') ?? get('OS_PROJECT_NAME'),
          domain: domainOf('PROJECT'),
        }
      : { id: projectId };
  return {
    authUrl,
    identity: { methods: ['password'], password: { user: { ...user, password: get('OS_PASSWORD') } } },
    scope: { project },
    who: `user ${find('OS_USERNAME') ?? find('OS_USER_ID') ?? ''}`,
  };
}

function userOf(find: (name: string) => string | undefined, get: (name: string) => string, domain: object): object {
  const id = find('OS_USER_ID');
  return id === undefined ? { name: get('OS_USERNAME'), domain } : { id };
}

function withVersion(text: string, where: string): string {
  const url = text.replace(/\/+$/, '');
  if (!URL.canParse(url) || !/^https?:$/.test(new URL(url).protocol))
    throw bad(where, 'OS_AUTH_URL is not a URL. Example: https://controller:5000/v3');
  if (url.endsWith('/v2.0')) throw bad(where, 'OS_AUTH_URL is the one of API v2.0. Quarry needs v3');
  return url.endsWith('/v3') ? url : `${url}/v3`;
}

function bad(where: string, why: string, cause?: unknown): OriginError {
  return new OriginError('ORIGIN_BAD_CREDENTIALS', `cannot use the credentials in ${where}: ${why}`, {
    details: { where },
    cause,
  });
}

/** A variable of an openrc file. `value` is undefined if only a shell can calculate it. */
export interface OpenrcVariable {
  readonly value: string | undefined;
  /** First line: 1. */
  readonly line: number;
}

/** A password with an apostrophe in single quotes. A shell would reject it, but some files contain it. */
const APOSTROPHE = /^'([^'\n]*'[^'\n]*)'$/;
/** One argument or assignment in a shell script. Quoted text may have several lines. */
const WORD =
  /(?:(?<==)'[^'\n]*'[^'\n]*'(?=\s*\n|\s*$)|\\[\s\S]|'[^']*'|"(?:\\[\s\S]|[^"\\])*"|[^\s;'"\\]|;(?![\s;]|$))+/;
const TOKEN = new RegExp(`(?<comment>#[^\\n]*)|(?<end>[\\n;])|\\\\\\n|(?<word>${WORD.source})|[^\\S\\n]+|.`, 'gy');
const PART = /\\([\s\S])|'([^']*)'|"((?:\\[\s\S]|[^"\\])*)"|([^\\'"]+)|[\s\S]/g;
const ASSIGNMENT = /^([A-Za-z_]\w*)=([\s\S]*)$/;

/**
 * Parses the variables of an openrc file, as Horizon, Kolla and DevStack write it. The file is a shell script, but no
 * shell runs: this function knows quotes, escapes, comments, references to earlier variables and default values. It
 * ignores all other commands.
 */
export function parseOpenrc(text: string): ReadonlyMap<string, OpenrcVariable> {
  const variables = new Map<string, OpenrcVariable>();
  let line = 1;
  let isAssigning = true;
  for (const { 0: token, groups = {} } of text
    .replace(/^\uFEFF/, '')
    .replaceAll('\r\n', '\n')
    .matchAll(TOKEN)) {
    const { end, word } = groups;
    if (end !== undefined) isAssigning = true;
    else if (word !== undefined && isAssigning) {
      const [, name, raw] = ASSIGNMENT.exec(word) ?? [];
      if (name !== undefined && raw !== undefined) variables.set(name, { value: valueOf(raw, variables), line });
      else isAssigning = /^(export|declare|typeset|set|-[a-z]+)$/.test(word);
    }
    line += token.split('\n').length - 1;
  }
  return variables;
}

/** Returns the value of a word as in a shell. Undefined if it depends on a command or on unknown variables. */
function valueOf(raw: string, known: ReadonlyMap<string, OpenrcVariable>): string | undefined {
  const withApostrophe = APOSTROPHE.exec(raw);
  if (withApostrophe) return withApostrophe[1];
  let isKnown = true;
  const expanded = (text: string): string =>
    text.replace(
      /\$(?:\{(\w+)(?::?-([^}$]*))?\}|(\w+))|[$`]/g,
      (_, braced?: string, otherwise?: string, plain?: string) => {
        const value = known.get(braced ?? plain ?? '')?.value ?? otherwise;
        if (value === undefined) isKnown = false;
        return value ?? '';
      },
    );
  const value = raw.replace(
    PART,
    (part: string, escaped?: string, literal?: string, quoted?: string, bare?: string) => {
      if (escaped !== undefined) return escaped === '\n' ? '' : escaped;
      if (literal !== undefined) return literal;
      if (bare !== undefined) return expanded(bare);
      if (quoted === undefined) return part;
      // In double quotes, a backslash escapes only these characters.
      return quoted
        .split(/(\\[$`"\\\n])/)
        .map((piece, i) => (i % 2 === 0 ? expanded(piece) : piece.slice(1).replace('\n', '')))
        .join('');
    },
  );
  return isKnown ? value : undefined;
}
