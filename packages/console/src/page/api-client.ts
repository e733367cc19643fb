/** Sends requests to the daemon that served the page. */
export interface ApiClient {
  /** Sends a GET request. Rejects with ApiError. */
  get<T>(path: string, signal?: AbortSignal): Promise<T>;
  /** Sends a change request, and resolves to the result in the last line of the response. Rejects with ApiError. */
  post<T>(path: string, body: Readonly<Record<string, unknown>>, signal?: AbortSignal): Promise<T>;
}

export type ApiErrorKind =
  /** The daemon is not responding. */
  | 'gone'
  /** The token is missing or no longer valid. */
  | 'unauthorized'
  /** The token does not permit this operation. */
  | 'forbidden'
  /** The resource is not available on this daemon, or not available yet. */
  | 'missing'
  /** Any other error. The message comes from the daemon. */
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
      throw new ApiError('gone', 'the daemon is not responding');
    }
    if (response.ok) return response;
    throw new ApiError(kinds[response.status] ?? 'refused', await messageOf(response));
  };
  return {
    async get<T>(path: string, signal?: AbortSignal) {
      const response = await send(path, signal ? { signal } : {});
      const answer = (await response.json().catch(() => {
        throw new ApiError('gone', 'the connection to the daemon was lost');
      })) as (T & { readonly event?: unknown; readonly error?: unknown }) | null;
      // A long-running call sends status 200 up front, so a later failure is reported in the body.
      if (answer?.event === 'error') throw new ApiError('refused', errorText(answer.error));
      return answer as T;
    },
    async post<T>(path: string, body: Readonly<Record<string, unknown>>, signal?: AbortSignal) {
      const response = await send(path, { method: 'POST', body: JSON.stringify(body), signal: signal ?? null });
      const text = await response.text().catch(() => ''); // a missing final event is reported below
      const last = parsed(text.trim().split('\n').at(-1) ?? '');
      if (last.event === 'error') throw new ApiError('refused', errorText(last.error));
      if (last.event !== 'done')
        throw new ApiError('gone', 'the connection to the daemon was lost before it responded');
      return last.result as T;
    },
  };
}

async function messageOf(response: Response): Promise<string> {
  // If the body contains no error message, report the HTTP status instead.
  const body = await response.text().catch(() => '');
  return errorText(parsed(body).error) || `the daemon returned HTTP ${response.status}`;
}

function parsed(text: string): Readonly<Record<string, unknown>> {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === 'object' && value !== null ? (value as Readonly<Record<string, unknown>>) : {};
  } catch {
    return {}; // not JSON, for example a proxy's error page
  }
}

function errorText(failure: unknown): string {
  return typeof failure === 'object' && failure !== null && 'message' in failure ? String(failure.message) : '';
}

/** Stores the access token until the browser tab is closed. */
export interface TokenStorage {
  get: () => string;
  set(token: string): void;
}

const KEY = 'quarry-token';

/**
 * Finds the token in a token, a URL or the entire output of `quarry console`. The length is bounded, because a text
 * field can join the pasted lines.
 */
export function tokenIn(text: string): string | undefined {
  return /(?:^|token=)(quarry_[\w-]{1,43})/.exec(text.trim())?.[1];
}

/**
 * Reads the token from the URL printed by `quarry console`, which ends in `#token=…`. Browsers do not send the fragment
 * to the server, and this function removes it from the address bar.
 */
export function createTokenStorage(browser: {
  readonly location: Pick<Location, 'hash' | 'pathname'>;
  readonly history: Pick<History, 'replaceState'>;
  readonly storage: Pick<Storage, 'getItem' | 'setItem' | 'removeItem'>;
}): TokenStorage {
  const { location, history, storage } = browser;
  const given = tokenIn(location.hash);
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
