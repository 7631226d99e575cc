// Reads a container's file with `cat`, which more images have than the `tar` of `kubectl cp`.

import { Session, explained } from './exec';

/** The tab holds the whole file, and a path such as /dev/zero has no end. */
export const FILE_BYTES_MAX = 256 * 2 ** 20;
const COMPLAINT_CHARACTERS_MAX = 1000;

export function commandFor(path: string): string[] {
  return ['cat', path.startsWith('-') ? `./${path}` : path];
}

export function fileName(path: string): string {
  return path.split('/').findLast((part) => part !== '') ?? 'file';
}

/** Returns the output of the socket's command, but only if it has succeeded: a part of a file is no download. */
export function collect(
  socket: WebSocket,
  signal: AbortSignal,
  progress: (bytes: number) => void,
  bytesMax = FILE_BYTES_MAX,
): Promise<Blob> {
  return new Promise((resolve, reject) => {
    const parts: Uint8Array<ArrayBuffer>[] = [];
    const decoder = new TextDecoder();
    let [size, complaint] = [0, ''];
    const fail = (message: string) => {
      session.close();
      reject(new Error(message));
    };
    const session = new Session(socket, {
      stdout(bytes) {
        parts.push(bytes);
        size += bytes.length;
        progress(size);
        if (size > bytesMax)
          fail(`The file has more than ${bytesMax / 2 ** 20} MiB. Use kubectl cp.`);
      },
      stderr(bytes) {
        complaint += decoder.decode(bytes, { stream: true });
        complaint = complaint.slice(0, COMPLAINT_CHARACTERS_MAX);
      },
      end(ending) {
        if (ending.type === 'exited' && ending.code === 0) resolve(new Blob(parts));
        else fail(complaint.trim() || explained(ending));
      },
    });
    signal.addEventListener('abort', () => {
      fail('The download was cancelled.');
    });
  });
}
