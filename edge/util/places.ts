/**
 * Where regions are: airport codes as Fly.io uses them, and the names of regions of AWS, Google Cloud and Azure.
 * A line has a city, its latitude and longitude, and the names. Placement depends on it: see cluster/regions/distances.ts.
 */
const table = `
Amsterdam 52 5 ams westeurope europe-west4
Ashburn 39 -77 iad us-east-1 us-east4 eastus eastus2
Atlanta 34 -84 atl
Auckland -37 175 akl ap-southeast-6 newzealandnorth
Bangkok 14 100 bkk ap-southeast-7
Berlin 52 13 ber europe-west10
Bogotá 5 -74 bog
Boston 42 -71 bos
Brussels 50 4 bru europe-west1
Bucharest 44 26 otp
Buenos_Aires -35 -58 eze
Busan 35 129 koreasouth
Calgary 51 -114 yyc ca-west-1
Cape_Town -34 18 cpt af-south-1 southafricawest
Chennai 13 80 maa southindia
Chicago 42 -88 ord northcentralus
Columbia 33 -80 us-east1
Columbus 40 -83 cmh us-east-2 us-east5
Council_Bluffs 41 -96 us-central1 centralus
Dallas 33 -97 dfw us-south1
Dammam 26 50 me-central2
Delhi 29 77 del asia-south2
Denver 40 -105 den westcentralus
Doha 25 51 doh me-central1 qatarcentral
Dubai 25 55 dxb me-central-1 uaenorth
Dublin 53 -6 dub eu-west-1 northeurope
Frankfurt 50 9 fra eu-central-1 europe-west3 germanywestcentral
Gävle 61 17 swedencentral
Guadalajara 21 -103 gdl
Hamina 61 27 hel europe-north1
Hong_Kong 22 114 hkg ap-east-1 asia-east2 eastasia
Hyderabad 17 78 hyd ap-south-2
Jakarta -6 107 cgk ap-southeast-3 asia-southeast2 indonesiacentral
Johannesburg -26 28 jnb africa-south1 southafricanorth
Kuala_Lumpur 3 102 kul ap-southeast-5 malaysiawest
Las_Vegas 36 -115 las us-west4
London 52 0 lhr eu-west-2 europe-west2 uksouth ukwest
Los_Angeles 34 -118 lax us-west2
Madrid 40 -4 mad eu-south-2 europe-southwest1 spaincentral
Manama 26 51 me-south-1
Melbourne -38 145 mel ap-southeast-4 australia-southeast2 australiasoutheast
Miami 26 -80 mia
Milan 45 9 mil eu-south-1 europe-west8 italynorth
Montreal 45 -74 yul ca-central-1 northamerica-northeast1 canadaeast
Mumbai 19 73 bom ap-south-1 asia-south1 westindia
New_York 41 -74 ewr jfk
Osaka 35 136 kix ap-northeast-3 asia-northeast2 japanwest
Oslo 60 11 osl norwayeast
Paris 49 2 cdg eu-west-3 europe-west9 francecentral
Phoenix 33 -112 phx westus3
Portland 45 -121 pdx us-west-2 us-west1 westus2
Pune 19 74 pnq centralindia
Querétaro 21 -100 qro mx-central-1 northamerica-south1 mexicocentral
Rio_de_Janeiro -23 -43 gig
Salt_Lake_City 41 -112 slc us-west3
San_Antonio 29 -98 southcentralus
San_Francisco 38 -122 sfo us-west-1 westus
San_Jose 37 -122 sjc
Santiago -33 -71 scl southamerica-west1 chilecentral
São_Paulo -24 -47 gru sa-east-1 southamerica-east1 brazilsouth
Seattle 48 -122 sea
Seoul 37 127 icn ap-northeast-2 asia-northeast3 koreacentral
Singapore 1 104 sin ap-southeast-1 asia-southeast1 southeastasia
Stockholm 59 18 arn eu-north-1 europe-north2
Sydney -34 151 syd ap-southeast-2 australia-southeast1 australiaeast
Taipei 25 121 tpe ap-east-2 asia-east1 taiwannorth
Tel_Aviv 32 35 tlv il-central-1 me-west1 israelcentral
Tokyo 36 140 nrt ap-northeast-1 asia-northeast1 japaneast
Toronto 44 -79 yyz northamerica-northeast2 canadacentral
Turin 45 8 trn europe-west12
Vienna 48 16 vie austriaeast
Warsaw 52 21 waw europe-central2 polandcentral
Zurich 47 8 zrh eu-central-2 europe-west6 switzerlandnorth
`;

export interface Place {
  readonly city: string;
  /** In d3's order: longitude, latitude. */
  readonly at: [number, number];
}

const places: ReadonlyMap<string, Place> = new Map(
  table.trim().split("\n").flatMap((line) => {
    const [city, latitude, longitude, ...names] = line.split(" ");
    const place: Place = { city: city!.replaceAll("_", " "), at: [Number(longitude), Number(latitude)] };
    return names.map((name) => [name, place] as const);
  }),
);

/** Null for an unknown region name. Zones such as `us-east-1a` and `europe-west3-b` resolve to their region. */
export function placeOf(region: string): Place | null {
  const name = region.toLowerCase();
  return places.get(name) ?? places.get(name.replace(/(?<=\d)-?[a-f]$/, "")) ?? null;
}
