// The JavaScript half of the engine. It is evaluated before a projection's script and returns the
// functions that `script.rs` calls.
//
// While the script is defined, the global object has the functions that describe a source. They are
// replaced by `emit` and the related functions before events are folded.
//
// A state is equivalent to its JSON: a handler receives the parsed form of what was serialized
// after the previous event. As an optimization, two kinds of states remain objects, in `live`, and
// behave as if they had made that round trip: *flat* ones, which are small and have only primitive
// values, and large ones, which are *watched*. The choice depends only on the values that a script
// produces, never on its source text.
(function (host, settings) {
  "use strict";

  // Captured now, so that a script that replaces these built-ins does not affect the prelude.
  const { parse, stringify } = JSON;
  const { create, defineProperty, getOwnPropertyDescriptor, getPrototypeOf, hasOwn, keys } = Object;
  const { isArray } = Array;
  const { Map, Set } = globalThis;
  const { construct, get: reflectGet, set: reflectSet, deleteProperty: reflectDelete } = Reflect;
  const MachineDate = Date;
  const PlainPromise = Promise;
  const ViewProxy = Proxy;
  const objectPrototype = Object.prototype;
  const arrayPrototype = Array.prototype;
  const global = globalThis;

  const isObject = (value) => typeof value === "object" && value !== null;

  // ---- JSON

  // Replaces each half of a surrogate pair with U+FFFD, because most JSON parsers reject it. `stringify`
  // escapes only unpaired surrogates. Escaped backslashes are matched so that they are skipped.
  function wellFormed(json) {
    if (json === undefined || !json.includes("\\ud")) return json;
    return json.replace(/\\(?:\\|ud[89a-f][0-9a-f]{2})/g, (escape) => (escape.length === 2 ? escape : "\ufffd"));
  }

  // Returns the JSON of a value that leaves the engine, or undefined if it has none.
  function toJson(value) {
    const plain = stringify(value);
    return wellFormed(plain) === plain ? plain : wellFormed(stringify(value, (_, part) => withWellFormedKeys(part)));
  }

  // Keys that differ only in half a surrogate pair become equal. The last of them counts, as in `parse`.
  function withWellFormedKeys(value) {
    if (!isObject(value) || isArray(value) || keys(value).every((name) => name.isWellFormed())) return value;
    const copy = create(null);
    for (const name of keys(value)) copy[name.toWellFormed()] = value[name];
    return copy;
  }

  // JSON has no NaN or infinity, but `{ min: Infinity }` has to survive until an event changes it. A
  // stored state has `null` for them, followed by one to three tabs. To other parsers that is `null`.
  const NON_FINITE = ["Infinity", "-Infinity", "NaN"];
  // Marks such a number while it passes through `stringify` or `parse` as a string. No well-formed
  // string begins with it.
  const NUMBER_MARK = "\udfff";

  function encodeState(state) {
    const plain = stringify(state);
    if (plain === undefined || (!plain.includes("null") && wellFormed(plain) === plain)) return plain;
    const marked = stringify(state, (_, value) => {
      if (typeof value === "number" && value - value !== 0) return NUMBER_MARK + value;
      return typeof value === "string" ? value.toWellFormed() : withWellFormedKeys(value);
    });
    if (marked === plain) return wellFormed(plain);
    const asNull = (_, number) => `null${"\t".repeat(NON_FINITE.indexOf(number) + 1)}`;
    return wellFormed(marked.replace(/"\\udfff(-?Infinity|NaN)"(?!:)/g, asNull));
  }

  function decodeState(json) {
    if (!json.includes("\t")) return parse(json);
    const marked = json.replace(/null(\t+)/g, (_, tabs) => `"\\udfff${NON_FINITE[tabs.length - 1]}"`);
    return parse(marked, (_, value) =>
      typeof value === "string" && value[0] === NUMBER_MARK ? +value.slice(1) : value,
    );
  }

  // ---- Features that scripts must not use

  const forbidden = function Function() {
    throw new EvalError("compiling code from text is not allowed");
  };
  forbidden.prototype = Function.prototype;
  for (const example of [function () {}, async function () {}, function* () {}, async function* () {}]) {
    defineProperty(getPrototypeOf(example), "constructor", { value: forbidden, configurable: true });
  }
  global.Function = forbidden;
  // Remove the second clock, and the ways to block or to observe garbage collection.
  for (const name of ["eval", "performance", "Atomics", "SharedArrayBuffer", "WeakRef", "FinalizationRegistry"]) {
    delete global[name];
  }

  defineProperty(BigInt.prototype, "toJSON", {
    value: function toJSON() {
      return this.toString();
    },
    configurable: true,
    writable: true,
  });

  // ---- Deterministic clock and random numbers

  let time = 0;
  let seed = 0;

  function setClock(milliseconds, position, salt) {
    time = milliseconds;
    seed = (position % 4294967296) ^ Math.imul(Math.floor(position / 4294967296) + salt, 0x9e3779b9);
  }

  if (settings.deterministic) {
    const now = () => {
      host.chanceUsed();
      return time;
    };
    const EventDate = function Date(...parts) {
      if (new.target === undefined) return new MachineDate(now()).toString();
      return construct(MachineDate, parts.length === 0 ? [now()] : parts, new.target);
    };
    EventDate.prototype = MachineDate.prototype;
    defineProperty(EventDate.prototype, "constructor", { value: EventDate, configurable: true, writable: true });
    EventDate.now = now;
    EventDate.parse = MachineDate.parse;
    EventDate.UTC = MachineDate.UTC;
    global.Date = EventDate;

    const { imul } = Math;
    // Mulberry32.
    const next = () => {
      seed = (seed + 0x6d2b79f5) | 0;
      let mixed = imul(seed ^ (seed >>> 15), 1 | seed);
      mixed = (mixed + imul(mixed ^ (mixed >>> 7), 61 | mixed)) ^ mixed;
      return (mixed ^ (mixed >>> 14)) >>> 0;
    };
    Math.random = () => {
      host.chanceUsed();
      return (next() * 2097152 + (next() >>> 11)) / 9007199254740992;
    };
  }

  // ---- Defining

  const NO_PARTITIONS = 0;
  const BY_STREAM = 1;
  const CUSTOM = 2;
  // By their numbers in `OnError`.
  const ON_ERROR = [undefined, "stop", "isolate", "skip"];

  const source = {
    all: false,
    streams: [],
    categories: [],
    all_events: false,
    event_types: [],
    partitions: NO_PARTITIONS,
    bi_state: false,
    include_links: false,
    handles_deletions: false,
    produces_results: false,
    every_result: false,
    transforms_state: false,
    folds: false,
  };
  const handlers = new Map();
  const createdHandlers = [];
  const transforms = [];
  let anyHandler;
  let deletedHandler;
  let init;
  let initShared;
  let choosePartition;

  // The methods that may be chained after each call.
  const following = {
    fromAll: ["when", "partitionBy", "outputState", "foreachStream"],
    fromCategory: ["when", "partitionBy", "outputState", "foreachStream"],
    fromStream: ["when", "partitionBy", "outputState"],
    foreachStream: ["when"],
    partitionBy: ["when"],
    when: ["transformBy", "filterBy", "outputState", "outputTo", "$defines_state_transform"],
    transformBy: ["transformBy", "filterBy", "outputState", "outputTo"],
    filterBy: ["transformBy", "filterBy", "outputState", "outputTo"],
    outputState: ["transformBy", "filterBy", "outputTo"],
    outputTo: [],
  };

  // All definition calls return this object, so a script may keep it in a variable between calls.
  const builder = {};

  function after(call) {
    for (const name of keys(builder)) delete builder[name];
    for (const name of following[call]) builder[name] = steps[name];
    return builder;
  }

  function expectFunction(value, what) {
    if (typeof value !== "function") throw new TypeError(`${what}: function expected`);
    return value;
  }

  function expectText(value, what) {
    if (typeof value !== "string") throw new TypeError(`${what}: string expected`);
    return value;
  }

  function addNames(to, given, what) {
    for (const name of given.length === 1 && isArray(given[0]) ? given[0] : given) to.push(expectText(name, what));
  }

  function addHandler(name, handler) {
    expectFunction(handler, name);
    switch (name) {
      case "$init":
        init = handler;
        break;
      case "$initShared":
        initShared = handler;
        source.bi_state = true;
        break;
      case "$any":
        anyHandler = handler;
        break;
      case "$created":
        createdHandlers.push(handler);
        break;
      case "$deleted":
        deletedHandler = handler;
        break;
      default:
        handlers.set(name, handler);
    }
  }

  function addTransform(call, isFilter, transform) {
    transforms.push({ isFilter, apply: expectFunction(transform, call) });
    source.transforms_state = true;
    source.produces_results = true;
    return after(call);
  }

  const steps = {
    when(given) {
      // As in KurrentDB, anything that is not a function is ignored.
      for (const name of isObject(given) ? keys(given) : []) {
        if (typeof given[name] === "function") addHandler(name, given[name]);
      }
      return after("when");
    },
    foreachStream() {
      source.partitions = BY_STREAM;
      return after("foreachStream");
    },
    partitionBy(choose) {
      choosePartition = expectFunction(choose, "partitionBy");
      source.partitions = CUSTOM;
      return after("partitionBy");
    },
    transformBy: (transform) => addTransform("transformBy", false, transform),
    filterBy: (filter) => addTransform("filterBy", true, filter),
    outputState() {
      source.produces_results = true;
      return after("outputState");
    },
    outputTo(stream, pattern) {
      source.result_stream = expectText(stream, "resultStream");
      if (pattern !== undefined) source.partition_result_stream = expectText(pattern, "partitionResultStreamPattern");
      return after("outputTo");
    },
    $defines_state_transform() {
      source.produces_results = true;
    },
  };

  // The options by lower-case name, each with its type and its setter. Multiple streams are always
  // read in log order, so the options that request this are accepted and have no effect.
  const knownOptions = {
    resultstreamname: [
      "string",
      (value) => {
        source.result_stream = value;
      },
    ],
    $includelinks: [
      "boolean",
      (value) => {
        source.include_links = value;
      },
    ],
    $everyresult: [
      "boolean",
      (value) => {
        source.every_result = value;
      },
    ],
    bistate: [
      "boolean",
      (value) => {
        source.bi_state = value;
      },
    ],
    onerror: [
      "string",
      (value) => {
        source.on_error = ON_ERROR.indexOf(value);
        if (source.on_error < 0) throw new TypeError("Invalid value of option onError: stop, isolate or skip expected");
      },
    ],
    engines: [
      "number",
      (value) => {
        if (![1, 2, 3, 4].includes(value)) throw new TypeError("Invalid value of option engines: 1 to 4 expected");
        source.engines = value;
      },
    ],
    columns: [
      "object",
      (value) => {
        source.columns = toJson(value);
      },
    ],
    indexes: [
      "object",
      (value) => {
        source.indexes = toJson(value);
      },
    ],
    reorderevents: ["boolean", () => {}],
    processinglag: ["number", () => {}],
  };

  const definitionFunctions = {
    options(given) {
      for (const name of isObject(given) ? keys(given) : []) {
        const lower = name.toLowerCase();
        if (!Object.hasOwn(knownOptions, lower)) throw new Error(`Unrecognized option: ${name}`);
        const [type, set] = knownOptions[lower];
        if (typeof given[name] !== type) throw new TypeError(`Invalid value of option ${name}: ${type} expected`);
        set(given[name]);
      }
    },
    fromAll() {
      source.all = true;
      return after("fromAll");
    },
    fromStream(stream) {
      source.streams.push(expectText(stream, "fromStream"));
      return after("fromStream");
    },
    fromStreams(...streams) {
      addNames(source.streams, streams, "fromStreams");
      return after("fromStream");
    },
    fromCategory(...categories) {
      addNames(source.categories, categories, "fromCategory");
      return after("fromCategory");
    },
    fromCategories(...categories) {
      addNames(source.categories, categories, "fromCategories");
      return after("fromCategory");
    },
    on_event(type, handler) {
      addHandler(expectText(type, "eventName"), handler);
    },
    on_any(handler) {
      addHandler("$any", handler);
    },
  };

  // Validates the definition, and prepares the global object for folding. Returns the source as
  // JSON, or undefined for an empty script: one with neither a source nor a handler.
  function finishDefinition() {
    const named = source.streams.length > 0 || source.categories.length > 0;
    if (!source.all && !named && handlers.size === 0 && anyHandler === undefined) return undefined;
    if (!source.all && !named) throw new Error("None of streams and categories are included");
    if (source.all && named) throw new Error("Both FromAll and specific categories/streams cannot be set");
    if (source.streams.length > 0 && source.categories.length > 0) {
      throw new Error("Both categories and streams cannot be set");
    }
    if (source.partitions === BY_STREAM && source.streams.length > 0) {
      throw new Error("foreachStream projections are not supported on stream based sources");
    }
    if (deletedHandler !== undefined) {
      if (source.bi_state) throw new Error("Cannot handle deletes in bi-state projections");
      if (source.partitions !== BY_STREAM) {
        throw new Error("Deleted stream notifications are only supported with foreachStream()");
      }
      source.handles_deletions = true;
    }
    if (source.partitions === NO_PARTITIONS || source.bi_state) {
      const needs = "needs foreachStream() or partitionBy(), and no shared state";
      if (ON_ERROR[source.on_error] === "isolate") throw new Error(`onError: "isolate" ${needs}`);
      if (source.engines > 1) throw new Error(`More than one engine ${needs}`);
    }
    if (!source.produces_results && (source.result_stream !== undefined || source.every_result)) {
      throw new Error("outputTo(), resultStreamName and $everyResult have no effect without outputState()");
    }
    source.event_types = [...handlers.keys()];
    source.folds =
      handlers.size > 0 || createdHandlers.length > 0 || anyHandler !== undefined || source.handles_deletions;
    // With `$created` alone the first event of each partition has to be seen, whatever its type.
    source.all_events =
      !source.folds || anyHandler !== undefined || (handlers.size === 0 && createdHandlers.length > 0);

    // A script may have its own variable or function with one of these names.
    for (const name of keys(definitionFunctions)) {
      if (global[name] === definitionFunctions[name]) delete global[name];
    }
    for (const name of keys(handlerFunctions)) global[name] = handlerFunctions[name];
    return toJson(source);
  }

  // ---- The event

  const UNREAD = {};
  const current = {
    streamId: "",
    sequenceNumber: 0,
    eventType: "",
    eventId: "",
    isJson: false,
    bodyRaw: null,
    metadataRaw: null,
    category: null,
    created: "",
    position: 0,
    linkMetadataRaw: null,
    createdBy: undefined,
    link: undefined,
  };
  // The parsed parts of the events that `partitionBy` has seen, by index in the batch.
  let parsedEvents = [];

  function setEvent(
    streamId,
    sequenceNumber,
    eventType,
    eventId,
    isJson,
    bodyRaw,
    metadataRaw,
    category,
    created,
    position,
    linkMetadataRaw,
    createdBy,
    linkStreamId,
    linkCreatedBy,
    targetCreatedBy,
  ) {
    current.streamId = streamId;
    current.sequenceNumber = sequenceNumber;
    current.eventType = eventType;
    current.eventId = eventId;
    current.isJson = isJson;
    // As in KurrentDB, what is empty or missing is null.
    current.bodyRaw = bodyRaw || null;
    current.metadataRaw = metadataRaw || null;
    current.category = category === undefined ? null : category;
    current.created = created;
    current.position = position;
    current.linkMetadataRaw = linkMetadataRaw || null;
    // Undefined and not null, so that the JSON of an event without an author does not have the key.
    current.createdBy = createdBy;
    current.link =
      linkStreamId === undefined ? undefined : { streamId: linkStreamId, createdBy: linkCreatedBy, targetCreatedBy };
  }

  function unparsed() {
    return {
      data: current.isJson ? UNREAD : undefined,
      bodyRaw: current.bodyRaw,
      metadata: UNREAD,
      metadataRaw: current.metadataRaw,
      linkMetadata: UNREAD,
      linkMetadataRaw: current.linkMetadataRaw,
    };
  }

  // Parses a part of the event. A failure is reported to the host as an input error.
  function parseInput(json) {
    try {
      return parse(json);
    } catch (error) {
      host.inputFailed();
      throw error;
    }
  }

  // Returns a new object for each call, so that one handler cannot modify what the next one sees.
  // Its properties are enumerable, and are parsed on first access. `parse(null)` is null.
  function makeEvent(partition, parsed) {
    return {
      streamId: current.streamId,
      sequenceNumber: current.sequenceNumber,
      eventType: current.eventType,
      eventId: current.eventId,
      isJson: current.isJson,
      get data() {
        if (parsed.data === UNREAD) parsed.data = parseInput(parsed.bodyRaw);
        // Even `event.data.total` throws for such an event, so it is to blame for a TypeError in this call.
        if (parsed.data === null || parsed.data === undefined) host.dataMissing();
        return parsed.data;
      },
      get body() {
        return this.data;
      },
      bodyRaw: parsed.bodyRaw,
      get metadata() {
        return parsed.metadata === UNREAD ? (parsed.metadata = parseInput(parsed.metadataRaw)) : parsed.metadata;
      },
      metadataRaw: parsed.metadataRaw,
      get linkMetadata() {
        if (parsed.linkMetadata === UNREAD) parsed.linkMetadata = parseInput(parsed.linkMetadataRaw);
        return parsed.linkMetadata;
      },
      linkMetadataRaw: parsed.linkMetadataRaw,
      partition,
      category: current.category,
      created: current.created,
      createdBy: current.createdBy,
      link: current.link === undefined ? undefined : { ...current.link },
      position: current.position,
    };
  }

  // ---- Emitting

  // True while handlers run, including `$init`.
  let mayEmit = false;

  // Serializes the script's metadata as a JSON object. The host drops the reserved keys.
  function writeMetadata(given) {
    // `event.metadata` is null for an event without metadata.
    if (given === undefined || given === null) return "{}";
    let fields = "";
    const metadata = withWellFormedKeys(expectObject(given, "metadata"));
    for (const name of keys(metadata)) {
      const value = toJson(metadata[name]);
      if (value !== undefined) fields += `${fields === "" ? "" : ","}${toJson(name)}:${value}`;
    }
    return `{${fields}}`;
  }

  // Returns the JSON of the option `tags`, or undefined if there is none.
  function writeTags(options) {
    if (options === undefined || options === null) return undefined;
    for (const name of keys(expectObject(options, "options"))) {
      if (name !== "tags") throw new TypeError(`options: unknown option ${name}, { tags: [...] } expected`);
    }
    return toJson(options.tags ?? undefined);
  }

  function expectName(value, what) {
    if (typeof value !== "string") throw new TypeError(`${what}: string expected`);
    if (value.trim() === "") throw new TypeError(`${what}: must not be blank`);
    return value.toWellFormed();
  }

  function expectStream(value) {
    if (typeof value !== "string" || value.trim() === "") host.targetFailed();
    return expectName(value, "streamId");
  }

  function expectObject(value, what) {
    if (typeof value !== "object" || value === null) throw new TypeError(`${what}: object expected`);
    return value;
  }

  function send(stream, type, isJson, data, metadata, options) {
    if (!mayEmit) throw new Error("events can be emitted only while an event is handled");
    host.emit(stream, type, isJson, data, writeMetadata(metadata), writeTags(options));
  }

  const handlerFunctions = {
    emit(streamId, eventName, eventBody, metadata, options) {
      if (arguments.length < 3) throw new TypeError("emit: invalid number of parameters");
      const stream = expectStream(streamId);
      const type = expectName(eventName, "eventName");
      send(stream, type, true, toJson(expectObject(eventBody, "eventBody")), metadata, options);
    },
    linkTo(streamId, event, metadata, options) {
      if (arguments.length < 2 || arguments.length > 4) throw new TypeError("linkTo: wrong number of parameters");
      const stream = expectStream(streamId);
      const { sequenceNumber, streamId: linked } = expectObject(event, "event");
      if (typeof sequenceNumber !== "number" || typeof linked !== "string") {
        throw new TypeError(`Invalid link to event ${sequenceNumber}@${linked}`);
      }
      send(stream, "$>", false, `${sequenceNumber}@${linked.toWellFormed()}`, metadata, options);
    },
    linkStreamTo(streamId, linkedStreamId, metadata, options) {
      const stream = expectStream(streamId);
      send(stream, "$@", false, expectName(linkedStreamId, "linkedStreamId"), metadata, options);
    },
    // KurrentDB defines it as a function that does nothing.
    copyTo() {
      throw new Error("copyTo is not supported: use linkTo, or emit(stream, event.eventType, event.data)");
    },
  };

  function log(...values) {
    if (values.length === 0) return;
    const texts = values.map((value) =>
      typeof value === "object" && value !== null ? stringify(value) : String(value),
    );
    host.log(texts.join(", ").toWellFormed());
  }

  // ---- States

  // Where a state comes from.
  const LIVE = 0;
  const TEXT = 1;

  // By slot: states that stay objects.
  const live = [];
  // By slot, for watched states: how much their JSON may grow before they are serialized again.
  const margins = [];

  // The maximum total length of the keys and strings in a flat state.
  const FLAT_LENGTH_MAX = 1000;
  // The range of JSON lengths in which a state is watched. The length of a watched state is only
  // estimated, so the maximum is far below the state size limit.
  const WATCHED_LENGTH_MIN = 500;
  const WATCHED_LENGTH_MAX = 4000000;

  // Returns what writing and parsing would make of a small object with only plain values, or undefined
  // for any other state. Like JSON, the copy evaluates getters and is neither frozen nor a proxy.
  function flatCopy(state) {
    if (!settings.keepObjects || typeof state !== "object" || state === null) return undefined;
    if (getPrototypeOf(state) !== objectPrototype || state.toJSON !== undefined) return undefined;
    const copy = {};
    let length = 0;
    for (const name of keys(state)) {
      // Assigning to an inherited name, such as `__proto__`, might not create a property.
      if (name in objectPrototype || !name.isWellFormed()) return undefined;
      const value = state[name];
      length += name.length;
      switch (typeof value) {
        case "number":
          // JSON has no -0.
          if (value === 0 && 1 / value < 0) return undefined;
          break;
        case "string":
          if (!value.isWellFormed()) return undefined;
          length += value.length;
          break;
        case "boolean":
          break;
        default:
          if (value !== null) return undefined;
      }
      if (length > FLAT_LENGTH_MAX) return undefined;
      copy[name] = value;
    }
    return copy;
  }

  // Writing and parsing a large state would take longer than the event. So its handler gets a view, a
  // proxy that records plain assignments and deletions, and only those are converted afterwards.
  //
  // Any other operation on a view *exposes* its object: the view passes everything through from then on,
  // and the whole state is written after this event.

  // The recorded writes of this event: an object, a name, the next object, and so on.
  let written = [];
  // The views of this event by object, and the reverse.
  const views = new Map();
  const originals = new Map();
  // Objects that the handler created and added to the state. The handler reads them back unchanged
  // (a `Date` stays a `Date`). After the event, each is serialized and parsed as a whole.
  const added = new Set();
  const exposed = new Set();

  function view(object) {
    let known = views.get(object);
    if (known === undefined) {
      known = new ViewProxy(object, watching);
      views.set(object, known);
      originals.set(known, object);
    }
    return known;
  }

  // Stops recording writes to an object. Its children are replaced by their views, so that they keep
  // their identity: a proxy must return the very value that a frozen object holds.
  function expose(object) {
    if (exposed.has(object)) return;
    exposed.add(object);
    for (const name of keys(object)) {
      const child = object[name];
      if (typeof child === "object" && child !== null && !added.has(child)) object[name] = view(child);
    }
  }

  const isIndex = (name) => typeof name === "string" && String(name >>> 0) === name;

  // True if `settle` can convert this assignment without looking at the rest of the object.
  function isPlainWrite(object, name, value) {
    if (typeof name !== "string" || name === "toJSON" || !name.isWellFormed()) return false;
    if (!isArray(object)) return !(name in objectPrototype);
    // An array must get neither a gap nor a property that is not an element.
    if (name === "length") return typeof value === "number" && value <= object.length;
    return isIndex(name) && name <= object.length;
  }

  const watching = {
    get(object, name, receiver) {
      const value = reflectGet(object, name, receiver);
      if (typeof value !== "object" || value === null) return value;
      return exposed.has(object) || added.has(value) || !hasOwn(object, name) ? value : view(value);
    },
    set(object, name, value, receiver) {
      if (exposed.has(object) || receiver !== views.get(object) || !isPlainWrite(object, name, value)) {
        expose(object);
        return reflectSet(object, name, value, receiver);
      }
      written.push(object, name);
      if (typeof value === "object" && value !== null) {
        const original = originals.get(value);
        if (original === undefined) added.add(value);
        object[name] = original ?? value;
      } else {
        object[name] = value;
      }
      return true;
    },
    deleteProperty(object, name) {
      if (typeof name === "string") written.push(object, name);
      return reflectDelete(object, name);
    },
  };
  for (const trap of ["defineProperty", "preventExtensions", "setPrototypeOf"]) {
    const operation = Reflect[trap];
    watching[trap] = (object, ...rest) => {
      expose(object);
      return operation(object, ...rest);
    };
  }

  // A property descriptor would reveal a child without its view. A trap could prevent that, but it would
  // also run for each key in `Object.keys`. These are the only functions that return descriptors.
  for (const [owner, name] of [
    [Object, "getOwnPropertyDescriptor"],
    [Object, "getOwnPropertyDescriptors"],
    [Reflect, "getOwnPropertyDescriptor"],
  ]) {
    const builtin = owner[name];
    owner[name] = (target, key) => {
      for (const object of [...views.keys()]) expose(object);
      return builtin(target, key);
    };
  }

  // Normalizes the recorded writes as a JSON round trip would. Returns the approximate growth of
  // the JSON, or Infinity if the whole state must be serialized.
  function settle() {
    if (views.size === 0) return 0;
    if (exposed.size > 0 || arrayPrototype.toJSON !== undefined) return Infinity;
    let growth = 0;
    try {
      for (let at = 0; at < written.length; at += 2) growth += settleProperty(written[at], written[at + 1]);
    } catch {
      // The value may not be part of the state any more. If it is, writing the state fails again.
      return Infinity;
    }
    return growth;
  }

  // Converts one written property. Returns about the length of its JSON.
  function settleProperty(object, name) {
    const value = hasOwn(object, name) ? object[name] : undefined;
    const overhead = name.length + 4;
    if (typeof value === "string" && value.isWellFormed()) return overhead + value.length;
    if (typeof value === "number" && value !== 0) return overhead;

    const text = encodeState(value);
    if (text !== undefined) {
      object[name] = decodeState(text);
      return overhead + text.length;
    }
    if (!isArray(object)) {
      delete object[name];
    } else if (isIndex(name) && name < object.length) {
      object[name] = null;
    }
    return overhead;
  }

  // Forgets the views of an event, once its states are kept.
  function releaseViews() {
    if (views.size === 0) return;
    written = [];
    views.clear();
    originals.clear();
    added.clear();
    exposed.clear();
  }

  // Returns the JSON of a state. The host removes a partition whose state is `null`.
  function write(state) {
    if (state instanceof PlainPromise) throw new TypeError("a handler must not be asynchronous");
    return encodeState(state) ?? "null";
  }

  // Returns the first state of a partition. It reaches the first handler without passing through JSON.
  function begin(initialize) {
    return initialize === undefined ? {} : deepCopy(initialize(), new Map());
  }

  // Copies what `$init` returns, because a script may return the same object for each partition. Instances
  // of other classes are not copied: they may have private fields.
  function deepCopy(value, copies) {
    if (!isObject(value)) return value;
    if (copies.has(value)) return copies.get(value);
    const remember = (copy) => {
      copies.set(value, copy);
      return copy;
    };

    const prototype = getPrototypeOf(value);
    switch (prototype) {
      case MachineDate.prototype:
        return remember(new MachineDate(value.getTime()));
      case Set.prototype: {
        const copy = remember(new Set());
        for (const item of value) copy.add(deepCopy(item, copies));
        return copy;
      }
      case Map.prototype: {
        const copy = remember(new Map());
        for (const [key, item] of value) copy.set(deepCopy(key, copies), deepCopy(item, copies));
        return copy;
      }
      case arrayPrototype:
      case objectPrototype:
      case null: {
        const copy = remember(isArray(value) ? new Array(value.length) : create(prototype));
        for (const name of keys(value)) {
          const property = getOwnPropertyDescriptor(value, name);
          property.configurable = true;
          if (hasOwn(property, "value")) {
            property.value = deepCopy(property.value, copies);
            property.writable = true;
          }
          defineProperty(copy, name, property);
        }
        return copy;
      }
      default:
        return value;
    }
  }

  // Returns the state for a handler. `first` creates the state of a new partition.
  function load(slot, origin, text, first) {
    if (origin === LIVE) return margins[slot] === undefined ? live[slot] : view(live[slot]);
    if (origin !== TEXT) return first();
    const state = decodeState(text);
    const { length } = text;
    const isWatched = settings.keepObjects && length >= WATCHED_LENGTH_MIN && length <= WATCHED_LENGTH_MAX;
    if (!isWatched || typeof state !== "object") return state;
    live[slot] = state;
    margins[slot] = length + 10000;
    return view(state);
  }

  // Returns the JSON of a state after an event, or undefined if it stays an object.
  function keep(slot, given, returned, growth) {
    const state = returned === undefined ? given : returned;
    if (margins[slot] !== undefined && state === given) {
      margins[slot] -= growth;
      if (margins[slot] >= 0) return undefined;
      const original = live[slot];
      forgetLive(slot);
      return write(original);
    }
    margins[slot] = undefined;
    live[slot] = flatCopy(state);
    return live[slot] === undefined ? write(state) : undefined;
  }

  function forgetLive(slot) {
    live[slot] = undefined;
    margins[slot] = undefined;
  }

  const firstState = () => (source.bi_state ? [begin(init), begin(initShared)] : begin(init));
  const firstOwnState = () => begin(init);
  const firstSharedState = () => begin(initShared);

  function handle(state, isNew, partition, index) {
    if (isNew) for (const created of createdHandlers) created(state, makeEvent(partition, unparsed()));
    const parsed = parsedEvents[index] ?? unparsed();
    if (!source.folds) return makeEvent(partition, parsed).data;
    const handler = handlers.get(current.eventType) ?? anyHandler;
    if (handler === undefined) return undefined;
    return handler(state, makeEvent(partition, parsed));
  }

  // ---- Entry points for the host

  for (const name of keys(definitionFunctions)) global[name] = definitionFunctions[name];
  global.log = log;

  return {
    finishDefinition,
    setClock,
    setEvent,

    // Returns the partition of the event as a string, or undefined if the event is to be ignored.
    partition(index) {
      mayEmit = false;
      const parsed = unparsed();
      parsedEvents[index] = parsed;
      const chosen = choosePartition(makeEvent("", parsed));
      if (typeof chosen === "number") return String(chosen);
      return typeof chosen === "string" ? chosen.toWellFormed() : undefined;
    },

    forgetEvents() {
      parsedEvents = [];
    },

    // Folds the event. Returns the JSON of the state, or undefined if it stays an object.
    fold(slot, origin, text, partition, index) {
      mayEmit = true;
      const state = load(slot, origin, text, firstState);
      const returned = handle(state, origin > TEXT, partition, index);
      const json = keep(slot, state, returned, settle());
      releaseViews();
      return json;
    },

    // Like `fold`, with a shared state. Returns one value for each of the two states.
    foldShared(slot, origin, text, sharedSlot, sharedOrigin, sharedText, partition, index) {
      mayEmit = true;
      const own = load(slot, origin, text, firstOwnState);
      const shared = load(sharedSlot, sharedOrigin, sharedText, firstSharedState);
      const state = [own, shared];
      let returned = handle(state, origin > TEXT, partition, index);
      if (returned === undefined) returned = state;
      if (returned === null) returned = [null, state[1]];
      if (!isArray(returned)) throw new TypeError("a handler with shared state must return [state, shared state]");
      const growth = settle();
      const both = [keep(slot, own, returned[0], growth), keep(sharedSlot, shared, returned[1], growth)];
      releaseViews();
      return both;
    },

    foldDeletion(slot, origin, text, partition, isSoft) {
      mayEmit = true;
      const state = load(slot, origin, text, firstState);
      const returned = deletedHandler(state, null, partition, isSoft);
      // `s => s.deleted = true` works in KurrentDB, so a primitive does not replace an object.
      const isIncidental = isObject(state) && typeof returned !== "object";
      const json = keep(slot, state, isIncidental ? undefined : returned, settle());
      releaseViews();
      return json;
    },

    // The JSON of a state that lives in its slot.
    writeLive: (slot) => write(live[slot]),

    forgetLive,

    // The JSON of the result, or undefined if there is none.
    result(text, sharedText) {
      mayEmit = false;
      let state = sharedText === undefined ? decodeState(text) : [decodeState(text), decodeState(sharedText)];
      for (const { isFilter, apply } of transforms) {
        const returned = apply(state);
        if (isFilter) {
          if (returned !== true) return undefined;
        } else {
          state = returned;
        }
        if (state === undefined || state === null) return undefined;
      }
      if (state instanceof PlainPromise) throw new TypeError("a transformation must not be asynchronous");
      return toJson(state);
    },
  };
});
