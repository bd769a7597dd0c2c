// What typed scripts take from the explorer's older ones, which have no types.
declare function ask(question: object, stop?: AbortSignal): Promise<any>;
declare function show(kind: string, ...children: Element[]): void;
declare function notice(text: string): void;
declare function words(text: string, ofPaxos: boolean): Leaf[];
declare function drawCommand(name: string): Element;
declare function linkAfresh(to: object): string;
declare function allFaults(): { name: string; about: string; system: string; property: string }[];
declare const SHAPES: [string, number][];
declare const catalogue: { living: string; sends: number };
