/** An HTTP request and its responses, parsed from the bytes on the wire. */
export interface Exchange {
  readonly method: string;
  readonly path: string;
  readonly request: Message;
  /** Empty if the connection closed before any response. Interim (100) responses precede the final one. */
  readonly responses: readonly Message[];
}

export interface Message {
  /** `GET /v2/images HTTP/1.1` or `HTTP/1.1 200 OK`. */
  readonly startLine: string;
  /** Headers in their original order and letter case. */
  readonly headers: readonly (readonly [name: string, value: string])[];
  readonly body: Buffer;
  /** False if the connection closed, or the recording was taken, before the entire body arrived. */
  readonly isComplete: boolean;
}

/** All bytes sent over one connection, in each direction. */
export interface Conversation {
  readonly fromClient: Buffer;
  readonly fromServer: Buffer;
  readonly isClosed: boolean;
}

/** An exchange, and the offset of its request in the client's byte stream. */
export interface PlacedExchange {
  readonly exchange: Exchange;
  readonly offset: number;
}

export function parseExchanges({ fromClient, fromServer, isClosed }: Conversation): PlacedExchange[] {
  const client = createReader(fromClient, isClosed);
  const server = createReader(fromServer, isClosed);
  const exchanges: PlacedExchange[] = [];
  for (;;) {
    const offset = client.offset();
    const request = client.message(() => 'none');
    if (request === undefined) return exchanges;
    const [method = '', path = ''] = request.startLine.split(' ');
    const responses: Message[] = [];
    for (;;) {
      const response = server.message((startLine) => responseFraming(method, statusOf(startLine)));
      if (response === undefined) break;
      responses.push(response);
      if (statusOf(response.startLine) >= 200) break;
    }
    exchanges.push({ exchange: { method, path, request, responses }, offset });
  }
}

export function statusOf(startLine: string): number {
  return Number(startLine.split(' ')[1]);
}

export function headerOf(message: Message, name: string): string | undefined {
  return message.headers.find(([each]) => each.toLowerCase() === name)?.[1];
}

/** How the body is delimited in a message that does not specify its length (RFC 9112, section 6.3). */
type Unframed = 'none' | 'until-close' | 'never';

function responseFraming(method: string, status: number): Unframed {
  return method === 'HEAD' || status < 200 || status === 204 || status === 304 ? 'never' : 'until-close';
}

interface Reader {
  offset(): number;
  message(unframed: (startLine: string) => Unframed): Message | undefined;
}

function createReader(bytes: Buffer, isClosed: boolean): Reader {
  let at = 0;
  const line = (): string | undefined => {
    const end = bytes.indexOf('\r\n', at);
    if (end < 0) return undefined;
    const text = bytes.toString('latin1', at, end);
    at = end + 2;
    return text;
  };
  const take = (length: number): Buffer => {
    const taken = bytes.subarray(at, at + length);
    at += taken.length;
    return taken;
  };
  const chunks = (): { body: Buffer; isComplete: boolean } => {
    const parts: Buffer[] = [];
    for (;;) {
      const size = line();
      const length = size === undefined ? Number.NaN : Number.parseInt(size, 16);
      if (length === 0) {
        while (line() !== '' && at < bytes.length); // skip trailers
        return { body: Buffer.concat(parts), isComplete: true };
      }
      const part = Number.isNaN(length) ? Buffer.alloc(0) : take(length);
      parts.push(part);
      if (part.length < length || Number.isNaN(length)) return { body: Buffer.concat(parts), isComplete: false };
      line();
    }
  };
  return {
    offset: () => at,
    message(unframed) {
      if (bytes.indexOf('\r\n\r\n', at) < 0) return undefined;
      const startLine = line() ?? '';
      const headers: [string, string][] = [];
      for (let text = line(); text !== undefined && text !== ''; text = line()) {
        const colon = text.indexOf(':');
        headers.push([text.slice(0, colon), text.slice(colon + 1).trim()]);
      }
      const header = (name: string): string | undefined => headers.find(([each]) => each.toLowerCase() === name)?.[1];
      const kind = unframed(startLine);
      const length = header('content-length');
      if (kind === 'never') return { startLine, headers, body: Buffer.alloc(0), isComplete: true };
      if (header('transfer-encoding')?.toLowerCase() === 'chunked') return { startLine, headers, ...chunks() };
      if (length !== undefined) {
        const body = take(Number(length));
        return { startLine, headers, body, isComplete: body.length === Number(length) };
      }
      if (kind === 'none') return { startLine, headers, body: Buffer.alloc(0), isComplete: true };
      return { startLine, headers, body: take(bytes.length), isComplete: isClosed };
    },
  };
}
