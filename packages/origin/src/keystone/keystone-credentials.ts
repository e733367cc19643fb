import { accessSync, constants, statSync } from 'node:fs';
import { userInfo } from 'node:os';
import { dirname, resolve } from 'node:path';
import { errorCode, messageOf, readTextFile } from '@quarry/runtime';
import { isCloudsFile, readCloud } from './clouds-yaml.ts';
import { badCredentials as bad, checkPrivate, readCredentialsFile } from './credentials-source.ts';
import type { CredentialsSource, Environment } from './credentials-source.ts';
import { describeSpacedAssignment, parseOpenrc } from './parse-openrc.ts';

const APPLICATION = 'v3applicationcredential';
const AUTH_TYPES = ['password', 'v3password', APPLICATION];
const SECRET = /\bOS_(PASSWORD|APPLICATION_CREDENTIAL_SECRET)=/;

/** The credentials of a Keystone account. */
export interface KeystoneCredentials {
  /** The Keystone endpoint, including `/v3`. */
  readonly authUrl: string;
  /** The `identity` field of a Keystone v3 token request. */
  readonly identity: object;
  /**
   * The `scope` field of the token request. Undefined for an application credential, which is already tied to one
   * project.
   */
  readonly scope: object | undefined;
  /** A description of the account for logs. Contains no secrets. */
  readonly who: string;
}

/**
 * Reads credentials from an openrc file or a clouds.yaml, or from `environment` if `path` is `env`. A file with secrets
 * must be accessible only to its owner. `cloud` selects an entry in clouds.yaml, and takes precedence over `OS_CLOUD`.
 * @throws OriginError ORIGIN_BAD_CREDENTIALS
 */
export async function readCredentials(
  path: string,
  environment: Environment,
  cloud = '',
): Promise<KeystoneCredentials> {
  const source = findSource(path, environment, cloud);
  for (const file of source.privateFiles) checkPrivate(file);
  return credentialsFrom(source);
}

/**
 * Returns the file or directory that `OS_CACERT` or a cloud's `cacert` or `verify` refers to, or undefined if it is not available on
 * this host. Kolla, for example, generates openrc files with a path from another host.
 */
export function caFileOf(path: string, environment: Environment, cloud = ''): string | undefined {
  try {
    const file = findSource(path, environment, cloud).read('OS_CACERT');
    if (!file) return undefined;
    const expanded = expandHome(file, environment);
    accessSync(expanded, constants.R_OK);
    return expanded;
  } catch {
    return undefined; // authentication later reports an unusable file or an untrusted certificate
  }
}

/** Expands a leading `~` or `~user`, as openstacksdk does for a CA file. */
function expandHome(path: string, { HOME }: Environment): string {
  return path.replace(/^~([^/]*)/, (tilde, user: string) => {
    if (user === '') return HOME ?? userInfo().homedir;
    const accounts = readTextFile('/etc/passwd', { allowInvalidBytes: true }).split('\n');
    return accounts.find((line) => line.startsWith(`${user}:`))?.split(':')[5] ?? tilde;
  });
}

function findSource(path: string, environment: Environment, cloud: string): CredentialsSource {
  const choice = cloud === '' ? {} : { OS_CLOUD: cloud };
  /** Variables that only name a cloud, without a Keystone URL, refer to a clouds.yaml. */
  const follow = (source: CredentialsSource, variables: Environment): CredentialsSource =>
    cloud !== '' || (variables.OS_CLOUD && !variables.OS_AUTH_URL)
      ? readCloud(undefined, { ...environment, ...variables, ...choice })
      : source;
  if (path === 'env')
    return follow({ where: 'the environment', privateFiles: [], read: (name) => environment[name] }, environment);
  const text = readCredentialsFile(path);
  if (isCloudsFile(path, text)) return readCloud(path, { ...environment, ...choice });
  const variables = parseOpenrc(text, (sourced) => readSourced(path, sourced));
  const read = (name: string): string | undefined => {
    const variable = variables.get(name);
    if (!variable || variable.value !== undefined) return variable?.value;
    throw bad(
      path,
      `line ${variable.line} (${name}) needs a shell to evaluate it. Write the literal value in single quotes`,
    );
  };
  return follow(
    { where: path, privateFiles: [path], read, mistake: describeSpacedAssignment(text, variables) },
    Object.fromEntries([...variables].map(([name, { value }]) => [name, value])),
  );
}

/**
 * Reads a file that the openrc file sources. A relative path is resolved against the openrc file's directory. A missing
 * file is skipped, as it would be in a shell.
 */
function readSourced(openrc: string, sourced: string): string | undefined {
  const path = resolve(dirname(openrc), sourced);
  let text: string;
  try {
    text = statSync(path).isFile() ? readTextFile(path) : '';
  } catch (cause) {
    if (errorCode(cause) === 'ENOENT') return undefined;
    throw bad(openrc, `cannot read the sourced file ${path} (${errorCode(cause) ?? messageOf(cause)})`, cause);
  }
  if (SECRET.test(text)) checkPrivate(path);
  return text;
}

/**
 * @throws OriginError ORIGIN_BAD_CREDENTIALS, with a message that identifies missing variables but never includes
 *   values
 */
function credentialsFrom({ where, read, nameOf = (name) => name, mistake }: CredentialsSource): KeystoneCredentials {
  const find = (name: string): string | undefined => read(name) || undefined;
  const missing = (name: string, hint = mistake): Error =>
    bad(where, `${nameOf(name)} is missing${hint ? `. ${hint}` : ''}`);
  const get = (name: string): string => {
    const value = find(name);
    if (value === undefined) throw missing(name);
    return value;
  };
  const authUrl = withVersion(get('OS_AUTH_URL'), (why) => bad(where, `${nameOf('OS_AUTH_URL')} ${why}`));
  const domainIn = (prefix: string): object | undefined => {
    const id = find(`${prefix}_ID`);
    if (id !== undefined) return { id };
    const name = find(`${prefix}_NAME`);
    return name === undefined ? undefined : { name };
  };
  // Projects were called tenants before API v3.
  const projectId = find('OS_PROJECT_ID') ?? find('OS_TENANT_ID');
  const projectName = projectId ? undefined : (find('OS_PROJECT_NAME') ?? find('OS_TENANT_NAME'));
  const domainOf = (part: 'USER' | 'PROJECT'): object => {
    // If no project is set, OS_DOMAIN_* specifies only the token's scope, and is not a default for the user's domain.
    const named = domainIn(`OS_${part}_DOMAIN`) ?? (projectId || projectName ? domainIn('OS_DOMAIN') : undefined);
    return named ?? { id: find('OS_DEFAULT_DOMAIN') ?? 'default' };
  };
  const guessType = (): string =>
    ['ID', 'NAME', 'SECRET'].some((part) => find(`OS_APPLICATION_CREDENTIAL_${part}`)) && !find('OS_PASSWORD')
      ? APPLICATION
      : 'password';
  const type = find('OS_AUTH_TYPE') ?? guessType();
  if (!AUTH_TYPES.includes(type)) throw bad(where, `${nameOf('OS_AUTH_TYPE')} must be one of ${AUTH_TYPES.join(', ')}`);
  if (type === APPLICATION) {
    const secret = get('OS_APPLICATION_CREDENTIAL_SECRET');
    const id = find('OS_APPLICATION_CREDENTIAL_ID');
    const name = id === undefined ? find('OS_APPLICATION_CREDENTIAL_NAME') : undefined;
    if (id === undefined && name === undefined) throw missing('OS_APPLICATION_CREDENTIAL_ID');
    const credential = id === undefined ? { name, user: userOf(find, get, domainOf('USER')), secret } : { id, secret };
    const identity = { methods: ['application_credential'], application_credential: credential };
    return { authUrl, identity, scope: undefined, who: `application credential ${id ?? name ?? ''}` };
  }
  if (!['OS_USERNAME', 'OS_USER_ID', 'OS_PASSWORD'].some(find)) {
    const names = ['ID', 'SECRET'].map((part) => nameOf(`OS_APPLICATION_CREDENTIAL_${part}`)).join(' and ');
    throw missing('OS_USERNAME', mistake ?? `For an application credential, set ${names} instead`);
  }
  const user = userOf(find, get, domainOf('USER'));
  const findScope = (): object => {
    const trust = find('OS_TRUST_ID');
    if (trust !== undefined) return { 'OS-TRUST:trust': { id: trust } };
    if (projectId !== undefined) return { project: { id: projectId } };
    if (projectName !== undefined) return { project: { name: projectName, domain: domainOf('PROJECT') } };
    const domain = domainIn('OS_DOMAIN');
    if (domain) return { domain };
    if (find('OS_SYSTEM_SCOPE') === 'all') return { system: { all: true } };
    throw missing('OS_PROJECT_NAME');
  };
  return {
    authUrl,
    identity: { methods: ['password'], password: { user: { ...user, password: get('OS_PASSWORD') } } },
    scope: findScope(),
    who: `user ${find('OS_USERNAME') ?? find('OS_USER_ID') ?? ''}`,
  };
}

function userOf(find: (name: string) => string | undefined, get: (name: string) => string, domain: object): object {
  const id = find('OS_USER_ID');
  return id === undefined ? { name: get('OS_USERNAME'), domain } : { id };
}

function withVersion(text: string, refuse: (why: string) => Error): string {
  const url = text.replace(/\/+$/, '');
  if (!URL.canParse(url) || !/^https?:$/.test(new URL(url).protocol))
    throw refuse('is not a URL. Example: https://controller:5000/v3');
  if (url.endsWith('/v2.0')) throw refuse('points to Keystone API v2.0, but Quarry needs v3');
  return url.endsWith('/v3') ? url : `${url}/v3`;
}
