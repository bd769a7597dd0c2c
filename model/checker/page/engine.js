// The engine in the browser: synod.wasm, which runs once for each question, on a few functions of WASI.

/** Answers a question. `module` is a WebAssembly.Module; throws an Error that says why there is no answer. */
export async function ask(module, question) {
  const input = new TextEncoder().encode(JSON.stringify(question));
  const written = { 1: [], 2: [] };
  let memory, read = 0, code = 0;
  const view = () => new DataView(memory.buffer);
  const none = (count, bytes) => { view().setUint32(count, 0, true); view().setUint32(bytes, 0, true); return 0; };
  // The pieces of memory that a list of them names.
  const pieces = (at, count) => Array.from({ length: count }, (_, i) =>
    new Uint8Array(memory.buffer, view().getUint32(at + 8 * i, true), view().getUint32(at + 8 * i + 4, true)));
  const sum = (at, numbers) => { view().setUint32(at, numbers.reduce((a, b) => a + b, 0), true); return 0; };
  const wasi = {
    args_sizes_get: none, args_get: () => 0, environ_sizes_get: none, environ_get: () => 0,
    clock_time_get(clock, _precision, at) {
      const now = clock === 0 ? Date.now() : performance.now();
      view().setBigUint64(at, BigInt(Math.round(now * 1e6)), true);
      return 0;
    },
    random_get(at, length) {
      for (let from = 0; from < length; from += 65536) {
        crypto.getRandomValues(new Uint8Array(memory.buffer, at + from, Math.min(65536, length - from)));
      }
      return 0;
    },
    fd_read: (_file, at, count, size) => sum(size, pieces(at, count).map((piece) => {
      const part = input.subarray(read, read + piece.length);
      piece.set(part);
      read += part.length;
      return part.length;
    })),
    fd_write: (file, at, count, size) => sum(size, pieces(at, count).map((piece) => {
      written[file].push(piece.slice());
      return piece.length;
    })),
    proc_exit(status) { code = status; throw wasi; },
  };
  // What the program imports, but does not need, fails as not supported.
  const imports = new Proxy(wasi, { get: (known, name) => known[name] ?? (() => 52) });
  const instance = await WebAssembly.instantiate(module, { wasi_snapshot_preview1: imports });
  memory = instance.exports.memory;
  try {
    instance.exports._start();
  } catch (thrown) {
    if (thrown !== wasi) throw new Error(text(written[2]) || String(thrown), { cause: thrown });
  }
  if (code !== 0) throw new Error(text(written[2]));
  return JSON.parse(text(written[1]));
}

function text(parts) {
  const decoder = new TextDecoder();
  return parts.map((part) => decoder.decode(part, { stream: true })).join('') + decoder.decode();
}

// As a worker it hears { id, question }, and says { id, answer } or { id, error }.
if (typeof WorkerGlobalScope !== 'undefined') {
  const module = WebAssembly.compileStreaming(fetch(new URL('synod.wasm', import.meta.url)));
  onmessage = async ({ data: { id, question } }) => {
    try {
      postMessage({ id, answer: await ask(await module, question) });
    } catch (error) {
      postMessage({ id, error: error.message });
    }
  };
}
