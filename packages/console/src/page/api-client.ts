/** Sends requests to the daemon that served the page. */
export interface ApiClient {
  /** Rejects with ApiError. */
  get<T>(path: string, signal?: AbortSignal): Promise<T>;
  /** Makes a change. Resolves to the result in the last line. Rejects with ApiError. */
  post<T>(path: string, body: Readonly<Record<string, unknown>>): Promise<T>;
}

export type ApiErrorKind =
  /** The daemon does not answer. */
  | 'gone'
  /** The token is missing, or not valid any more. */
  | 'unauthorized'
  /** The token may not do this. */
  | 'forbidden'
  /** Not available on this daemon, or not yet. */
  | 'missing'
  /** The error message of the daemon. */
  | 'refused';

export class ApiError extends Error {
  readonly kind: ApiErrorKind;

  constructor(kind: ApiErrorKind, message: string) {
    super(message);
    this.kind = kind;
  }
}

const kinds: Readonly<Record<number, ApiErrorKind>> = {
  401: 'unauthorized',
  403: 'forbidden',
  404: 'missing',
};

export function createApiClient(deps: { readonly fetch: typeof fetch; readonly token: () => string }): ApiClient {
  const send = async (path: string, init: RequestInit): Promise<Response> => {
    const token = deps.token();
    const headers: Record<string, string> = { accept: 'application/json' };
    if (token !== '') headers.authorization = `Bearer ${token}`;
    let response: Response;
    try {
      response = await deps.fetch(path, { ...init, headers, cache: 'no-store', credentials: 'omit' });
    } catch (error) {
      if (init.signal?.aborted) throw error;
      throw new ApiError('gone', 'the daemon does not answer');
    }
    if (response.ok) return response;
    throw new ApiError(kinds[response.status] ?? 'refused', await messageOf(response));
  };
  return {
    async get<T>(path: string, signal?: AbortSignal) {
      const response = await send(path, signal ? { signal } : {});
      const answer = (await response.json().catch(() => {
        throw new ApiError('gone', 'the connection to the daemon broke');
      })) as (T & { readonly event?: unknown; readonly error?: unknown }) | null;
      // A call that can take long has sent its status 200 before it fails.
      if (answer?.event === 'error') throw new ApiError('refused', wordsOf(answer.error));
      return answer as T;
    },
    async post<T>(path: string, body: Readonly<Record<string, unknown>>) {
      const response = await send(path, { method: 'POST', body: JSON.stringify(body) });
      const text = await response.text().catch(() => ''); // a broken answer has no last event, which is reported below
      const last = parsed(text.trim().split('\n').at(-1) ?? '');
      if (last.event === 'error') throw new ApiError('refused', wordsOf(last.error));
      if (last.event !== 'done') throw new ApiError('gone', 'the connection to the daemon broke before it answered');
      return last.result as T;
    },
  };
}

async function messageOf(response: Response): Promise<string> {
  // Without a body, the status is the message.
  return wordsOf(parsed(await response.text().catch(() => '')).error) || `the daemon answered ${response.status}`;
}

function parsed(text: string): Readonly<Record<string, unknown>> {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === 'object' && value !== null ? (value as Readonly<Record<string, unknown>>) : {};
  } catch {
    return {}; // not JSON, such as the error page of a proxy
  }
}

function wordsOf(failure: unknown): string {
  return typeof failure === 'object' && failure !== null && 'message' in failure ? String(failure.message) : '';
}

/** Keeps the token until the browser's tab is closed. */
export interface TokenStorage {
  get: () => string;
  set(token: string): void;
}

const KEY = 'quarry-token';

/**
 * `quarry console` prints an address that ends in `#token=…`. The browser does not send this part to the server, and
 * the page removes it from the address bar.
 */
export function createTokenStorage(browser: {
  readonly location: Pick<Location, 'hash' | 'pathname'>;
  readonly history: Pick<History, 'replaceState'>;
  readonly storage: Pick<Storage, 'getItem' | 'setItem' | 'removeItem'>;
}): TokenStorage {
  const { location, history, storage } = browser;
  const given = /^#token=([\w-]+)$/.exec(location.hash)?.[1];
  if (given !== undefined) {
    storage.setItem(KEY, given);
    history.replaceState(null, '', location.pathname);
  }
  return {
    get: () => storage.getItem(KEY) ?? '',
    set(token) {
      if (token === '') storage.removeItem(KEY);
      else storage.setItem(KEY, token);
    },
  };
}
