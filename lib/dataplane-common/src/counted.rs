/// Declares an enum whose numbers index an array of counters. Each line gives a variant's number,
/// its name, and the description that users see. With `as NAME`, netctl prints `NAME` instead.
macro_rules! counted {
    (
        $(#[$attribute:meta])*
        pub enum $counted:ident;

        $($number:literal $name:ident $(as $printed:ident)? $text:literal,)*
    ) => {
        $(#[$attribute])*
        ///
        /// The list is append-only. A retired number is never reused, so counts from different
        /// versions stay comparable.
        #[repr(u32)]
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum $counted {
            $(#[doc = $text] $name = $number,)*
        }

        impl $counted {
            /// Every variant, ordered by number.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The name that netctl prints.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => [$(stringify!($printed),)? stringify!($name)][0],)* }
            }

            /// The explanation that netctl prints.
            pub const fn description(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }
        }
    };
}

pub(crate) use counted;
